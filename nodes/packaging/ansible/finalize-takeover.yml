- name: Finalize the takeover, after which it cannot be rolled back
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: finalize-takeover
