- name: Wait for all nodes
  ansible.builtin.import_tasks: wait.yml
  vars: { _hadal_awaited: "{{ _hadal_host_nodes }}" }

# A problem elsewhere, such as a dead DataNode outside the inventory, is shown but is no failure.
- name: Wait for an active NameNode
  ansible.builtin.shell: |
    {{ _hadal_cli }} status --wait 15s || {{ _hadal_cli }} dfs -test -d /
  register: _hadal_summary
  changed_when: false
  when: _hadal_is_admin

- name: Update the S3 gateways
  ansible.builtin.include_tasks: "{{ role_path }}/tasks/steps/gateways.yml"
  when: _hadal_cluster.has_gateways or _hadal_info.gateways | length > 0

- name: Show the cluster's status
  ansible.builtin.debug:
    msg: "{{ _hadal_summary.stdout_lines }}"
  when: _hadal_is_admin
