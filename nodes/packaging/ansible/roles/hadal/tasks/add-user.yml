# The control machine has the CA, but may reach the cluster only over SSH.

- name: Create the home directory
  ansible.builtin.shell: |
    {{ _hadal_cli }} dfs -test -d /user/{{ hadal_new_user }} || echo created
    {{ _hadal_cli }} user add {{ hadal_new_user }} --home-only
  register: _hadal_home
  changed_when: "'created' in _hadal_home.stdout_lines"
  when: _hadal_is_admin

- name: Write the user's files
  ansible.builtin.shell:
    cmd: |
      set -e
      umask 077
      [ -e users/{{ hadal_new_user }}/client.toml ] || echo created
      {{ _hadal_local_binary | quote }} --config /dev/stdin user add {{ hadal_new_user }} --no-home \
        --out users/{{ hadal_new_user }} --days {{ hadal_certificate_days }} -D tls.dir=ca
    stdin: "{{ _hadal.toml }}"
    chdir: "{{ hadal_state_dir }}"
  register: _hadal_written
  changed_when: "'created' in _hadal_written.stdout_lines"
  when: _hadal_is_admin
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Install the files where the user has an account
  ansible.builtin.command:
    argv: [bash, -c, "{{ lookup('ansible.builtin.file', 'install-user') }}", install-user, "{{ hadal_new_user }}"]
    stdin: "{{ lookup('ansible.builtin.pipe', 'tar -C ' ~ _hadal_user_dir | quote ~ ' -c . | base64') }}"
  register: _hadal_installed
  changed_when: _hadal_installed.stdout == 'installed'
  failed_when: false
  no_log: true

# `no_log` hides the errors along with the key. The user can still copy the files by hand.
- name: Show the outcome on each host
  ansible.builtin.debug:
    msg: "~{{ hadal_new_user }}/.config/hadal: {{ _hadal_installed.stdout or 'FAILED: ' ~ _hadal_installed.stderr }}"

- name: Show where the files are
  ansible.builtin.debug:
    msg: "{{ _hadal_home.stderr_lines + [_hadal_advice] }}"
  when: _hadal_is_admin
  vars:
    _hadal_advice: On any other machine, {{ hadal_new_user }} needs a copy of {{ _hadal_user_dir }} as ~/.config/hadal.
