- name: Give a user a home directory, a certificate and a client configuration
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: add-user
