# Starts the nodes with `_hadal_roles`, without waiting. An outdated node that serves no client is
# restarted at once, because it may be waiting for the very change that it lacks.
- name: Start the units of {{ _hadal_roles | join(', ') }}
  ansible.builtin.systemd:
    name: "{{ item.unit }}"
    enabled: true
    state: "{{ 'restarted' if _hadal_restarts else 'started' }}"
    no_block: true
  loop: "{{ _hadal_host_nodes | selectattr('role', 'in', _hadal_roles) | list }}"
  loop_control: { label: "{{ item.id }}" }
  when: _hadal_restarts or not (item.is_active and item.is_enabled)
  vars:
    _hadal_restarts: >-
      {{ (item.has_old_config or item.has_old_binary) and not (item.is_active and _hadal_plan.is_running) }}
