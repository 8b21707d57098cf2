- name: Check the inventory and the hosts
  ansible.builtin.import_tasks: steps/check.yml
  check_mode: false

- name: Run the action
  ansible.builtin.include_tasks: "{{ _hadal_action }}.yml"
  when: not ansible_check_mode
