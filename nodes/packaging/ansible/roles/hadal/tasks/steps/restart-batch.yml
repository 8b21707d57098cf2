# During a replacement, the active NameNode cannot reach its peer's new address.
- name: Hand over the active role
  ansible.builtin.include_tasks: hand-over.yml
  when: _hadal_batch[0].role == 'namenode' and _hadal_action != 'replace-host' and not hadal_allow_downtime | bool

- name: Check the redundancy
  ansible.builtin.import_tasks: ok-to-stop.yml

- name: Announce the restart of {{ _hadal_ids }}
  ansible.builtin.shell: >-
    printf '%s\n' {{ _hadal_ids }} | xargs -P0 -I ID {{ _hadal_cli }} dfsadmin -shutdownDatanode -force ID upgrade
  changed_when: true
  # The DataNode may have stopped even so, and must not stay down.
  failed_when: false
  when: _hadal_batch[0].role == 'datanode' and _hadal_action == 'upgrade'

- name: Restart {{ _hadal_ids }}
  ansible.builtin.command: systemctl restart --no-block {{ item.unit }}
  changed_when: true
  loop: "{{ _hadal_batch }}"
  loop_control: { label: "{{ item.id }}" }
  delegate_to: "{{ item.host }}"

- name: Wait for {{ _hadal_ids }}
  ansible.builtin.command:
    argv: ["{{ hostvars[item.host].ansible_facts.python.executable }}", -I, "-", "{{ hadal_timeout }}", "{{ [item] | to_json }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'wait_until_ready.py') }}"
  changed_when: false
  loop: "{{ _hadal_batch }}"
  loop_control: { label: "{{ item.id }}" }
  delegate_to: "{{ item.host }}"
