- name: Restart {{ _hadal_gateway.id }}
  ansible.builtin.systemd:
    name: "{{ _hadal_gateway.unit }}"
    enabled: true
    state: restarted
  delegate_to: "{{ _hadal_gateway.host }}"

- name: Wait for {{ _hadal_gateway.id }}
  ansible.builtin.command:
    argv: ["{{ hostvars[_hadal_gateway.host].ansible_facts.python.executable }}", -I, "-", "{{ hadal_timeout }}", "{{ [_hadal_gateway] | to_json }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'wait_until_ready.py') }}"
  changed_when: false
  delegate_to: "{{ _hadal_gateway.host }}"
