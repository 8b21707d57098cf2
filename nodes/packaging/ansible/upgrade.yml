- name: Upgrade to hadal_package without downtime, and leave the upgrade open
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: upgrade
