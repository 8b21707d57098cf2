# Adds what a host lacks, and checks the new configuration and keytab before any node can see them.

- name: Create the certificate authority
  ansible.builtin.shell:
    cmd: |
      set -e
      umask 077
      mkdir -p {{ hadal_state_dir | quote }}
      cd {{ hadal_state_dir | quote }}
      [ -e .gitignore ] || echo '*' >.gitignore
      new=$(mktemp -d new.XXXXXX)
      {{ _hadal_local_binary | quote }} tls init-ca --ecdsa --cluster {{ hadal_nameservice }} $new
      mv -T $new ca
    creates: "{{ hadal_state_dir }}/ca"
  when: _hadal_plan.is_new
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Install Hadal
  ansible.builtin.include_tasks: install.yml
  when: inventory_hostname in _hadal_plan.to_install

# The drop-in comes last, because it shows that this step is complete.
- name: Run the nodes as hadal_user
  ansible.builtin.shell: |
    set -e
    chown -R {{ hadal_user | quote }} /var/lib/hadal /var/log/hadal
    chgrp {{ hadal_groups[0] | quote }} /etc/hadal/tls
    find /etc/hadal/tls -type f ! -name {{ _hadal.superuser }}-key.pem -exec chown -h {{ hadal_user | quote }} {} +
    for role in namenode journalnode datanode; do
      mkdir -p /etc/systemd/system/hadal-$role@.service.d
      printf %s {{ _hadal.drop_in | quote }} >/etc/systemd/system/hadal-$role@.service.d/ansible.conf
    done
    systemctl daemon-reload
  changed_when: true
  when: hadal_user != '' and not _hadal_info.has_drop_in

# The `file` module would also give away the parents that it creates.
- name: Create the data directories
  ansible.builtin.command:
    argv: "{{ ['install', '-d', '-m750', '-ghadal', '-o', _hadal_info.user] + _hadal_info.missing_directories }}"
  changed_when: true
  when: _hadal_info.missing_directories | length > 0

- name: Add missing certificates
  ansible.builtin.include_tasks: certificates.yml
  when: _hadal_names | length > 0 or not _hadal_info | hadal_has_current_trust(hadal_state_dir ~ '/ca')
  vars:
    _hadal_names: "{{ _hadal.certificates | reject('in', _hadal_info.certificates) | list }}"

# These are not staged, because a node keeps its previous rules if a file is invalid.
- name: Copy the files that settings refer to
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /etc/hadal/
    mode: "0644"
  loop: "{{ hadal_files }}"

- name: Stage the configuration
  ansible.builtin.copy:
    content: "{{ _hadal.toml }}"
    dest: /etc/hadal/hadal.toml.new
    mode: "0644"
  when: not _hadal_info.is_configured

- name: Compare the keytab
  ansible.builtin.copy: &keytab
    src: "{{ hadal_keytab }}"
    dest: "{{ _hadal.keytab }}{{ _hadal_suffix | default('') }}"
    owner: "{{ _hadal_info.user }}"
    mode: "0600"
  register: _hadal_keytab
  check_mode: true
  diff: false
  when: _hadal.copies_keytab

- name: Stage the keytab
  ansible.builtin.copy: *keytab
  diff: false
  when: _hadal_keytab is changed
  vars: { _hadal_suffix: .new }

- name: Check the hosts with the staged files
  ansible.builtin.import_tasks: doctor.yml
  # HDFS still has the ports, so an import has its own checks.
  when: not _hadal_is_import
  vars:
    _hadal_doctor_options: >-
      --config /etc/hadal/hadal.toml{{ '' if _hadal_info.is_configured else '.new' }}
      -D security.keytab={{ _hadal.keytab | quote }}{{ '.new' if _hadal_keytab is changed else '' }}
