- name: Ask the NameNode
  ansible.builtin.import_tasks: datanodes.yml

- name: Check that the inventory has every live DataNode
  ansible.builtin.fail:
    msg: The inventory omits {{ _hadal_unlisted | join(', ') }}, which would keep the old version. Add their hosts.
  when: _hadal_unlisted | length > 0
  vars:
    _hadal_unlisted: >-
      {{ _hadal_datanodes | selectattr('state', 'eq', 'live') | map(attribute='name') | list
         | difference(groups.hadal | map('extract', hostvars, 'hadal_datanode') | select('defined') | list) }}
