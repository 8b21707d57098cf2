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
    msg: "{{ _hadal_failed }}"
  when: _hadal_doctor is not skipped and _hadal_failed | length > 0
  vars:
    # The nodes' user cannot read the superuser's key, by design.
    _hadal_ignored: "{{ hadal_ignored_checks + ['certificate .*/' ~ _hadal.superuser ~ '.pem'] }}"
    _hadal_failed: "{{ _hadal_doctor.stdout | hadal_failed_checks(_hadal_ignored, _hadal_host_nodes) }}"
