- name: Install Hadal on the other hosts
  ansible.builtin.include_tasks: migration/software.yml
  when: _hadal_surveyed is defined and _hadal_software.checksum is not defined

- name: Copy the survey
  ansible.builtin.copy:
    content: "{{ _hadal_saved_survey.survey | string }}"
    dest: /var/lib/hadal-migration/hdfs-survey.json
    mode: "0600"
  diff: false
  when: _hadal_surveyed is defined

- name: Translate the host's settings
  hadal_migration:
    step: translate
    context: "{{ _hadal_context }}"
    inputs: { nodes: "{{ _hadal_surveyed }}" }
  register: _hadal_result
  when: _hadal_surveyed is defined

- name: Write hosts.yml
  ansible.builtin.copy:
    content: |
      # HDFS's hosts, which every playbook adds to your inventory. Edit this only after the takeover.
      {{ ({} if _hadal_is_survey_new else _hadal_saved)
         | hadal_extend_inventory(_hadal_translated, hostvars, hadal_nameservice, hadal_hdfs_namenode) }}
    dest: "{{ hadal_state_dir }}/hosts.yml"
    mode: "0600"
  when: _hadal_translated | length > 0
  run_once: true
  delegate_to: localhost
  vars:
    ansible_become: false
    _hadal_translated: "{{ ansible_play_hosts_all | hadal_hosts_with(hostvars, '_hadal_result', 'settings') }}"

- name: Report the result
  ansible.builtin.import_tasks: migration/report.yml
  vars: { _hadal_report_file: settings.txt }
  when: _hadal_is_survey_new
