- name: Stop Hadal, and start HDFS with all of its data
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: export
