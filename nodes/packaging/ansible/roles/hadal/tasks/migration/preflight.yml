# Tries everything that the nodes need, under their own units. Changes nothing of HDFS's.

- name: End any rehearsal, and listen on the nodes' UDP ports
  hadal_migration:
    step: listen
    context: "{{ _hadal_context }}"
    inputs: { is_resuming: "{{ _hadal_phase == 'takeover' }}" }

- name: Choose the peers to probe
  ansible.builtin.set_fact:
    _hadal_peers: "{{ ansible_play_hosts_all | hadal_udp_peers(hostvars, _hadal_cluster) }}"
  when: _hadal_is_admin

- name: Try each node under its unit
  hadal_migration:
    step: preflight
    context: "{{ _hadal_context }}"
    inputs: { peers: "{{ hostvars[_hadal_cluster.admin]._hadal_peers[inventory_hostname] }}" }
  register: _hadal_result

- name: Release the UDP ports
  hadal_migration: { step: stop_listening, context: "{{ _hadal_context }}" }

- name: Report the result
  ansible.builtin.import_tasks: report.yml
  vars: { _hadal_report_file: import-check.txt }
