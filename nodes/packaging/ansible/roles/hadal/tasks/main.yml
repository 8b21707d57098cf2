- name: Check the inventory and the hosts
  ansible.builtin.import_tasks: steps/check.yml
  check_mode: false

- name: Run the action
  ansible.builtin.include_tasks: "{{ _hadal_action }}.yml"
  when: not ansible_check_mode

- name: Show the web UI's address
  ansible.builtin.debug:
    msg: "{{ _hadal_cluster | hadal_web_ui(hostvars) }}"
  run_once: true
  when: not ansible_check_mode and _hadal_phase in ['', 'hadal', 'finalized']
