- name: Move the NameNode and the JournalNode in hadal_nodes to their new host
  ansible.builtin.import_playbook: common.yml
  vars:
    _hadal_action: replace-host
