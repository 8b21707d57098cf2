- name: Check the hosts
  ansible.builtin.import_tasks: preflight.yml

- name: Make HDFS read-only, save its namespace, and check the image
  hadal_migration: { step: save_namespace, context: "{{ _hadal_context }}" }
  register: _hadal_save
  when: _hadal_hdfs.has_namenode | default(false)

- name: Record which NameNode has the image
  vars:
    _hadal_savers: "{{ ansible_play_hosts_all | hadal_hosts_with(hostvars, '_hadal_save', 'is_saved') }}"
  block:
    - name: Check that one NameNode was active
      ansible.builtin.fail:
        msg: >-
          HDFS had {{ _hadal_savers | length }} active NameNodes. Make one active, and run this playbook again.
          To give up and end any safe mode, run rollback-takeover.yml.
      when: _hadal_savers | length != 1
      run_once: true

    - name: Record the progress
      ansible.builtin.import_tasks: phase.yml
      vars: { _hadal_new_phase: "takeover {{ _hadal_savers[0] }}" }

# A cluster manager may stop the active NameNode first, and its successor must not accept writes.
- name: Make the standby NameNodes read-only too
  hadal_migration: { step: enter_safe_mode, context: "{{ _hadal_context }}" }
  when: hadal_hdfs_control in ['manager', 'manual'] and _hadal_hdfs.has_namenode | default(false) and not _hadal_has_image
