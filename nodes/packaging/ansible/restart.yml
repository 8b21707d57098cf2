- name: Restart the nodes in hadal_nodes, or all nodes, without downtime
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: restart
