- name: Check the inventory
  ansible.builtin.fail:
    msg: "{{ _hadal_problems }}"
  when: _hadal_problems | length > 0
  run_once: true
  vars:
    _hadal_problems: >-
      {{ (ansible_play_hosts_all | hadal_survey_problems(hostvars, ansible_check_mode))
         or (_hadal_action | hadal_phase_problems(hadal_state_dir)) }}

- name: Survey HDFS, unless Hadal has taken over
  when: inventory_hostname == hadal_hdfs_namenode and _hadal_phase in ['', 'hdfs', 'takeover']
  block:
    - name: Install Hadal on the NameNode
      ansible.builtin.import_tasks: migration/software.yml

    - name: Ask HDFS for its nodes, disks and settings
      hadal_migration:
        step: survey
        context: "{{ _hadal_context }}"
        inputs: { is_resuming: "{{ _hadal_phase == 'takeover' }}" }
      register: _hadal_survey

- name: Save the survey for when HDFS is down
  ansible.builtin.shell:
    cmd: |
      set -e
      umask 077
      mkdir -p {{ hadal_state_dir | quote }}
      cd {{ hadal_state_dir | quote }}
      [ -s phase ] || echo hdfs >phase
      cat >survey.new
      sync survey.new
      mv survey.new survey.json
    stdin: "{{ hostvars[hadal_hdfs_namenode]._hadal_survey | to_json }}"
  changed_when: true
  when: _hadal_is_survey_new
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Add HDFS's hosts
  ansible.builtin.add_host:
    name: "{{ item.key }}"
    groups: hadal
    inventory_dir: "{{ inventory_dir }}"
    _hadal_surveyed: "{{ item.value }}"
  loop: >-
    {{ _hadal_saved_survey.summary | hadal_surveyed_hosts(hadal_hdfs_namenode, groups.hadal, hostvars) | dict2items
       | rejectattr('key', 'in', [] if _hadal_is_survey_new else _hadal_saved.hadal.hosts) | list }}
  loop_control: { label: "{{ item.key }}" }
  changed_when: false
