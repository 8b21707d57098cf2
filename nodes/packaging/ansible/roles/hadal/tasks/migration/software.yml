# The package is needed before there is an inventory that steps/check.yml could compare.

- name: Look for Hadal
  hadal_migration: { step: inspect_software, context: "{{ _hadal_context }}" }
  register: _hadal_software

- name: Check that Hadal is not running
  ansible.builtin.fail:
    msg: Hadal is running on this host. If it missed a rollback, run rollback-takeover.yml again.
  when: _hadal_software.runs_hadal and _hadal_phase in ['', 'hdfs']

- name: Unpack the package on the control machine
  ansible.builtin.command:
    argv: [bash, "{{ role_path }}/files/unpack", "{{ hadal_package }}"]
  register: _hadal_own_package
  changed_when: false
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Install Hadal
  ansible.builtin.include_tasks: ../steps/install.yml
  when: _hadal_software.checksum != _hadal_own_package.stdout_lines[1] and not _hadal_software.runs_hadal
