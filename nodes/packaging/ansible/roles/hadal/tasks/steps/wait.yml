# Waits for `_hadal_awaited`, which are nodes of this host.
- name: Wait until the nodes are ready
  ansible.builtin.command:
    argv: ["{{ ansible_facts.python.executable }}", -I, "-", "{{ hadal_timeout }}", "{{ _hadal_awaited | list | to_json }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'wait_until_ready.py') }}"
  changed_when: false
  when: _hadal_awaited | list | length > 0
