- name: Record the phase
  ansible.builtin.shell:
    cmd: echo {{ _hadal_new_phase | quote }} >phase.new && sync phase.new && mv phase.new phase && sync .
    chdir: "{{ hadal_state_dir }}"
  changed_when: true
  when: _hadal_new_phase != _hadal_phase
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }
