- name: Return to HDFS, and discard all changes since the takeover
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: rollback-takeover
