# Revokes all but the current certificates of the selected nodes, in case their old host returns.

- name: Read the new nodes' certificates
  ansible.builtin.slurp:
    src: /etc/hadal/tls/{{ item }}.pem
  loop: "{{ _hadal_cluster.selected | select('in', _hadal.certificates) | list }}"
  register: _hadal_current

- name: Revoke the old nodes' certificates
  ansible.builtin.shell:
    cmd: |
      set -e
      for file in issued/{{ item.item }}@*.pem; do
        [ -e "$file" ] && [ "$(base64 -w0 "$file")" != {{ item.content }} ] || continue
        {{ _hadal_local_binary | quote }} tls revoke ca "$file"
        mv "$file" "$file.revoked"
      done
    chdir: "{{ hadal_state_dir }}"
  loop: "{{ _hadal_current.results }}"
  loop_control: { label: "{{ item.item }}" }
  register: _hadal_revoked
  changed_when: _hadal_revoked.stdout != ''
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Find the nodes that are still running
  ansible.builtin.import_tasks: inspect.yml

- name: Distribute the revocation list
  ansible.builtin.include_tasks: certificates.yml
  when: not _hadal_info | hadal_has_current_trust(hadal_state_dir ~ '/ca')
  vars: { _hadal_names: [] }
