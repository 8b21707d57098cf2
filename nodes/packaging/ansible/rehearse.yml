- name: Ask HDFS for its hosts and settings
  ansible.builtin.import_playbook: discover.yml
  vars:
    _hadal_action: rehearse
  when: not hadal_clean_up | default(false) | bool

- name: Run Hadal on the data of the running HDFS, or end that with hadal_clean_up
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: rehearse
