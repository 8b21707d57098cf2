- name: Decommission and stop the DataNodes in hadal_nodes
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: remove-nodes
