# Stops the run if a host is unfit. `_hadal_doctor_options` can select another configuration.

- name: Run hadal doctor
  ansible.builtin.command:
    cmd: >-
      {{ _hadal_as_node }} {{ _hadal_doctor_options | default('--config /etc/hadal/hadal.toml') }}
      -D tls.name={{ (_hadal.nodes | sort(attribute='role') | last).id }} --json doctor
    chdir: /
  register: _hadal_doctor
  changed_when: false
  failed_when: "'findings' not in _hadal_doctor.stdout"
  when:
    - _hadal_host_nodes | rejectattr('is_masked') | list | length > 0
    - _hadal_doctor_options is defined or _hadal_info.config is not none

- name: Check the doctor's findings
  ansible.builtin.fail:
    msg: "{{ _hadal_failed | list + ([_hadal_how_to_choose] if _hadal_failed | select('match', 'changed ') | list else []) }}"
  when: _hadal_doctor is not skipped and _hadal_failed | length > 0
  vars:
    # The nodes' user cannot read the superuser's key, by design.
    _hadal_ignored: "{{ hadal_ignored_checks + ['certificate .*/' ~ _hadal.superuser ~ '.pem'] }}"
    # A changed default stops only an upgrade, and must not prevent a repair.
    _hadal_deferred: "{{ _hadal_ignored_changes | default(['changed ']) }}"
    _hadal_failed: "{{ _hadal_doctor.stdout | hadal_failed_checks(_hadal_ignored + _hadal_deferred, _hadal_host_nodes) }}"
