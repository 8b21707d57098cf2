- name: Diagnose the hosts
  ansible.builtin.import_tasks: steps/doctor.yml

# A node that is down would keep the others from stopping.
- name: Start any nodes that are down
  ansible.builtin.import_tasks: steps/start-units.yml
  vars:
    _hadal_roles: [journalnode, namenode, datanode]

- name: Wait for those nodes
  ansible.builtin.import_tasks: steps/wait.yml
  vars:
    _hadal_awaited: "{{ _hadal_host_nodes | rejectattr('is_active') | list }}"

- name: Restart the nodes
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_all_nodes | selectattr('id', 'in', _hadal_cluster.selected) | list or _hadal_all_nodes }}"

- name: Verify the cluster
  ansible.builtin.import_tasks: steps/finish.yml
