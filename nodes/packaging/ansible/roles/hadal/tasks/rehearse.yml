- name: Remove the rehearsal
  hadal_migration: { step: clean_up, context: "{{ _hadal_context }}" }
  when: hadal_clean_up | bool

- name: Rehearse
  when: not hadal_clean_up | bool
  vars:
    _hadal_is_active: "{{ _hadal_surveyed.namenode.state | default('') == 'active' }}"
  block:
    - name: Prepare the hosts
      ansible.builtin.import_tasks: steps/prepare.yml

    - name: Configure the hosts
      ansible.builtin.import_tasks: steps/apply.yml

    - name: Check the hosts
      ansible.builtin.import_tasks: migration/preflight.yml

    - name: Start the rehearsal
      hadal_migration:
        step: rehearse
        context: "{{ _hadal_context }}"
        inputs: { is_active: "{{ _hadal_is_active }}", datanodes: "{{ _hadal_plan.datanodes }}" }

    - name: Wait for the rehearsal
      hadal_migration: { step: await_rehearsal, context: "{{ _hadal_context }}" }
      register: _hadal_rehearsal

    - name: Compare the rehearsal with HDFS
      hadal_migration:
        step: compare
        context: "{{ _hadal_context }}"
        inputs:
          statuses: >-
            {{ ansible_play_hosts_all | reject('eq', inventory_hostname) | map('extract', hostvars, '_hadal_rehearsal')
               | map(attribute='status') | select('defined') | list }}
      register: _hadal_result
      when: _hadal_is_active

    - name: Report the result
      ansible.builtin.import_tasks: migration/report.yml
      vars: { _hadal_report_file: rehearsal.txt }

    - name: Show the report
      ansible.builtin.debug:
        msg: "{{ _hadal_result.report + ['The rehearsal keeps running. To end it, add -e hadal_clean_up=true.'] }}"
      when: _hadal_is_active
