- name: Create the cluster, or apply changes to its inventory
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: deploy
