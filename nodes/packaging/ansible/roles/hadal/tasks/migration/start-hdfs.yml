- name: Start a managed HDFS
  ansible.builtin.import_tasks: manager.yml
  vars: { _hadal_verb: start }

- name: Start HDFS's JournalNodes and DataNodes
  hadal_migration:
    step: start_hdfs
    context: "{{ _hadal_context }}"
    inputs: { is_export: "{{ _hadal_action == 'export' }}", daemons: [journalnode, datanode] }

- name: Start HDFS's NameNodes
  hadal_migration:
    step: start_hdfs
    context: "{{ _hadal_context }}"
    inputs: { is_export: "{{ _hadal_action == 'export' }}", daemons: [namenode, secondarynamenode] }

- name: Prepare HDFS's failover
  hadal_migration:
    step: prepare_failover
    context: "{{ _hadal_context }}"
    inputs: { is_export: "{{ _hadal_action == 'export' }}" }
  register: _hadal_failover
  when: _hadal_is_admin

- name: Start HDFS's failover controllers
  hadal_migration: { step: start_zkfc, context: "{{ _hadal_context }}" }
  when: hadal_namenode != '' and hostvars[_hadal_cluster.admin]._hadal_failover.is_automatic

- name: Wait for HDFS, and run its fsck
  hadal_migration: { step: check_hdfs, context: "{{ _hadal_context }}" }
  register: _hadal_result
  when: _hadal_is_admin

- name: Record the progress
  ansible.builtin.import_tasks: phase.yml
  vars: { _hadal_new_phase: "{{ 'exported' if _hadal_action == 'export' else 'hdfs' }}" }

- name: Report the result
  ansible.builtin.import_tasks: report.yml
  vars: { _hadal_report_file: fsck.txt }
