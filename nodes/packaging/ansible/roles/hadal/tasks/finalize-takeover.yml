- name: Get the superuser's credentials
  ansible.builtin.import_tasks: migration/credentials.yml

- name: Finalize, if all of HDFS's nodes and disks are accounted for
  hadal_migration:
    step: finalize
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
  register: _hadal_result
  when: _hadal_is_admin

- name: Report the result
  ansible.builtin.import_tasks: migration/report.yml
  vars: { _hadal_report_file: finalize.txt }
  when: _hadal_phase != 'finalized'

- name: Record the progress
  ansible.builtin.import_tasks: migration/phase.yml
  vars: { _hadal_new_phase: finalized }

- name: Record the decision in HDFS's directories
  hadal_migration:
    step: finalize
    context: "{{ _hadal_context }}"
    credentials: "{{ _hadal_credentials.stdout }}"
  when: not _hadal_is_admin
