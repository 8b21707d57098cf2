- name: Start the inventory's new DataNodes, without restarting any node
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: add-nodes
