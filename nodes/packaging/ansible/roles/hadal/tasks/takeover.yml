- name: Prepare the hosts
  ansible.builtin.import_tasks: steps/prepare.yml

- name: Configure the hosts
  ansible.builtin.import_tasks: steps/apply.yml

- name: Get the superuser's credentials
  ansible.builtin.import_tasks: migration/credentials.yml

- name: Look for HDFS's daemons
  hadal_migration: { step: find_daemons, context: "{{ _hadal_context }}" }
  register: _hadal_hdfs

- name: Check that HDFS has not come back
  ansible.builtin.fail:
    msg: >-
      HDFS's NameNode is running, but {{ hadal_state_dir }}/phase says that Hadal has taken over. If you returned to HDFS by
      hand, write `hdfs` to that file. Otherwise, stop that process.
  when: _hadal_phase in ['hadal', 'finalized'] and _hadal_hdfs.has_namenode | default(false)

# For as long as a NameNode runs, HDFS may have changed since an earlier run saved its namespace.
- name: Check everything, and save the namespace
  ansible.builtin.include_tasks: migration/save.yml
  when: _hadal_phase == 'hdfs' or (_hadal_phase == 'takeover' and _hadal_is_hdfs_up)

- name: Stop a managed HDFS
  ansible.builtin.import_tasks: migration/manager.yml
  when: _hadal_is_admin and ansible_play_hosts_all | hadal_hosts_with(hostvars, '_hadal_hdfs', 'daemons') | length > 0
  vars: { _hadal_verb: stop }

# A standby is not in safe mode, so it must not get the chance to become active.
- name: Stop HDFS's standby NameNodes
  hadal_migration:
    step: stop_hdfs
    context: "{{ _hadal_context }}"
    inputs: { daemons: [zkfc, namenode] }
  when: hadal_namenode != '' and not _hadal_has_image

- name: Stop HDFS's active NameNode
  hadal_migration:
    step: stop_hdfs
    context: "{{ _hadal_context }}"
    inputs: { daemons: [zkfc, namenode] }
  when: _hadal_has_image

- name: Stop the rest of HDFS
  hadal_migration: { step: stop_hdfs, context: "{{ _hadal_context }}" }

- name: Import and start the JournalNodes
  hadal_migration:
    step: import_nodes
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
    inputs: { roles: [journalnode] }
  when: hadal_journalnode != ''

- name: Import and start the first NameNode and the DataNodes
  hadal_migration:
    step: import_nodes
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
    inputs: { roles: "{{ ['namenode', 'datanode'] if _hadal_has_image else ['datanode'] }}" }
  register: _hadal_result

- name: Report the result
  ansible.builtin.import_tasks: migration/report.yml
  vars: { _hadal_report_file: import.txt }
  when: _hadal_phase == 'takeover'

- name: Import and start the other NameNodes
  hadal_migration:
    step: import_nodes
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
    inputs: { roles: [namenode], is_standby: true }
  when: hadal_namenode != '' and not _hadal_has_image

- name: Record the progress
  ansible.builtin.import_tasks: migration/phase.yml
  vars: { _hadal_new_phase: hadal }
  when: _hadal_phase == 'takeover'

- name: Wait for the cluster
  ansible.builtin.import_tasks: steps/finish.yml

- name: Run fsck
  hadal_migration:
    step: verify
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
  register: _hadal_result
  when: _hadal_is_admin

- name: Report the result
  ansible.builtin.import_tasks: migration/report.yml
  vars: { _hadal_report_file: fsck.txt }
