# Saves the hosts' `_hadal_result` in `_hadal_report_file`, and stops the run if one has problems.

- name: Write {{ _hadal_report_file }}
  ansible.builtin.copy:
    content: "{{ ansible_play_hosts_all | hadal_report(hostvars) }}"
    dest: "{{ hadal_state_dir }}/{{ _hadal_report_file }}"
    mode: "0600"
  changed_when: false
  when: ansible_play_hosts_all | hadal_hosts_with(hostvars, '_hadal_result', 'report') | length > 0
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Check for problems in {{ _hadal_report_file }}
  ansible.builtin.fail:
    msg: "{{ _hadal_result.problems }}"
  when: _hadal_result.problems | default([]) | length > 0
