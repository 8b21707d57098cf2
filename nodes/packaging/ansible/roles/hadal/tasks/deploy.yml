- name: Prepare the hosts
  ansible.builtin.import_tasks: steps/prepare.yml

- name: Start the nodes
  ansible.builtin.import_tasks: steps/start.yml

# Otherwise, each attempt with a setting that breaks a node would break one more.
- name: Wait for the nodes that already have the new configuration
  ansible.builtin.import_tasks: steps/wait.yml
  when: _hadal_plan.is_running and not hadal_allow_downtime | bool
  vars:
    _hadal_awaited: "{{ _hadal_host_nodes | rejectattr('has_old_config') | list }}"

- name: Restart the nodes whose configuration changed
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_reconfigured }}"

- name: Verify the cluster
  ansible.builtin.import_tasks: steps/finish.yml
