# Unlike `script`, `command` is pipelined.
- name: Inspect the host
  ansible.builtin.command:
    argv: ["{{ ansible_facts.python.executable }}", -I, "-", "{{ _hadal | to_json | b64encode }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'inspect_host.py') }}"
  register: _hadal_inspection
  changed_when: false
