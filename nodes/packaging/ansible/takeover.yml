- name: Ask HDFS for its hosts and settings
  ansible.builtin.import_playbook: discover.yml
  vars:
    _hadal_action: takeover

- name: Stop HDFS, and start Hadal on its disks
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: takeover
