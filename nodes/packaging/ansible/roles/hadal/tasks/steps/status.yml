# The exit code is 1 for any problem, even one that this run is about to fix.
- name: Get the cluster's status
  ansible.builtin.command: "{{ _hadal_cli }} status --json"
  register: _hadal_status
  changed_when: false
  failed_when: "'nameservices' not in _hadal_status.stdout"
