- name: Finalize the upgrade, after which it cannot be undone
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: finalize
