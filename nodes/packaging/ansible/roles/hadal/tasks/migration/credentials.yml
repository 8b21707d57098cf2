# The import's commands ask the NameNode as the superuser. A host has this key only during a step,
# and only in memory.
- name: Issue a temporary certificate for the superuser
  ansible.builtin.shell:
    cmd: |
      set -e
      out=$(mktemp -d new.XXXXXX)
      trap 'rm -r $out' EXIT
      {{ _hadal_local_binary | quote }} tls issue --role admin --name {{ _hadal.superuser }} --days 1 --out $out ca >/dev/null
      echo = | cat $out/{{ _hadal.superuser }}.pem - $out/{{ _hadal.superuser }}-key.pem
    chdir: "{{ hadal_state_dir }}"
  register: _hadal_credentials
  changed_when: false
  no_log: true
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }
