# Fails over if `_hadal_ids` is the active NameNode. SIGTERM does the same, but not with
# `ha.automatic` off.

- name: Find the active NameNode
  ansible.builtin.import_tasks: status.yml

- name: Fail over from {{ _hadal_ids }}
  ansible.builtin.command: >-
    {{ _hadal_cli }} haadmin -failover -timeout {{ hadal_timeout }}s {{ _hadal_ids }} {{ _hadal_standbys[0].id }}
  changed_when: true
  when: _hadal_nameservice_status.active == _hadal_ids and _hadal_standbys | length > 0
  vars:
    # A NameNode that the inventory has just made an observer is a standby until it restarts.
    _hadal_standbys: >-
      {{ _hadal_nameservice_status.namenodes | selectattr('state', 'eq', 'standby')
         | rejectattr('id', 'in', _hadal.settings['ha.observers'] | default([])) | sort(attribute='ready', reverse=true) }}
