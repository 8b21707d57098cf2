- name: Replace all certificates and their keys, without a restart
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: renew-certificates
