# Two processes with one ID could both vote, so the old one must be gone first. The NameNodes' hosts
# can check that for as long as they have the old configuration.
- name: Look for the old nodes
  ansible.builtin.import_tasks: steps/doctor.yml
  when: _hadal_knows_old_nodes

- name: Check that no old node runs outside the inventory
  ansible.builtin.fail:
    msg: >-
      {{ _hadal_check }} is still running. Stop it for good, or keep its host in the inventory, without this ID.
  loop: "{{ _hadal_cluster.members | rejectattr('id', 'in', _hadal_plan.selected_units | map(attribute='id') | list) | list }}"
  loop_control: { label: "{{ item.id }}" }
  when:
    - _hadal_knows_old_nodes
    - _hadal_info.config.members[item.id] != item.address
    - not _hadal_remedies[_hadal_check].startswith('start it')
  vars:
    _hadal_remedies: "{{ (_hadal_doctor.stdout | from_json).findings | items2dict(key_name='check', value_name='remedy') }}"
    _hadal_check: "{{ item.role }}/{{ item.id }} at {{ _hadal_info.config.members[item.id] }}"

- name: Prepare the hosts
  ansible.builtin.import_tasks: steps/prepare.yml

- name: Check the redundancy
  ansible.builtin.include_tasks: steps/ok-to-stop.yml
  when: _hadal_knows_old_nodes and _hadal_ids != ''
  vars:
    _hadal_ids: "{{ _hadal_plan.selected_units | selectattr('is_active') | map(attribute='id') | join(' ') }}"
    _hadal_caller: "{{ hadal_namenode }}"

- name: Stop the old nodes
  ansible.builtin.import_tasks: steps/retire.yml

- name: Lock out the old nodes
  ansible.builtin.import_tasks: steps/revoke.yml

- name: Start the nodes
  ansible.builtin.import_tasks: steps/start.yml

# The new NameNode is not ready until the DataNodes know its address.
- name: Restart the DataNodes
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_reconfigured | selectattr('role', 'eq', 'datanode') | list }}"

# The new JournalNode does not vote until the active NameNode knows its address.
- name: Restart the NameNodes
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_reconfigured | selectattr('role', 'eq', 'namenode') | list }}"

- name: Restart the JournalNodes
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_reconfigured | selectattr('role', 'eq', 'journalnode') | list }}"

- name: Verify the cluster
  ansible.builtin.import_tasks: steps/finish.yml
