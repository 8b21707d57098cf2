- name: Wait until it is safe to stop {{ _hadal_ids }}
  ansible.builtin.command: "{{ _hadal_cli }} ok-to-stop {{ _hadal_ids }} --wait {{ hadal_timeout }}s"
  changed_when: false
  when: not hadal_allow_downtime | bool
