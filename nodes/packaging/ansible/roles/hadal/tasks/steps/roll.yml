# Restarts `_hadal_due` without downtime. Runs on the admin host only, so that the cost of a step
# does not grow with the cluster.

- name: Find the active NameNode
  ansible.builtin.import_tasks: status.yml

- name: Find the DataNodes' racks
  ansible.builtin.import_tasks: datanodes.yml
  when: _hadal_nameservice_status.active is not none

- name: Restart the nodes in order
  ansible.builtin.include_tasks: restart-batch.yml
  loop: "{{ _hadal_due | hadal_batches(_hadal_nameservice_status.active, _hadal_racks, hadal_batch_size | int) }}"
  loop_control:
    loop_var: _hadal_batch
    label: "{{ _hadal_ids }}"
  vars:
    _hadal_ids: "{{ _hadal_batch | map(attribute='id') | join(' ') }}"
    _hadal_racks: "{{ _hadal_datanodes | items2dict(key_name='name', value_name='rack') }}"
