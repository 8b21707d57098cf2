- name: List the DataNodes
  ansible.builtin.command: "{{ _hadal_cli }} --json dfsadmin -report"
  register: _hadal_report
  changed_when: false
