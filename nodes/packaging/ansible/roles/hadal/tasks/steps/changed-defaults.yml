# Stops the run if the cluster depends on a default that `_hadal_binary` changes. Leaves out the
# settings in `_hadal_postponed`.

# deploy.yml cannot do this, because it refuses to run until all nodes have the new version.
- name: Read the configuration
  ansible.builtin.slurp:
    src: /etc/hadal/{{ item }}.toml
  register: _hadal_current
  loop: "{{ (['hadal'] if _hadal_info.config else []) + _hadal_info.gateways | map('regex_replace', '^', 's3/') | list }}"

- name: Add the inventory's values for changed defaults
  ansible.builtin.copy:
    content: "{{ _hadal_chosen }}"
    dest: "{{ item.source }}"
    mode: "0644"
    validate: /usr/bin/hadal --config %s getconf
  when: _hadal_chosen != item.content | b64decode
  loop: "{{ _hadal_current.results | default([]) }}"
  loop_control: { label: "{{ item.source }}" }
  vars:
    _hadal_chosen: "{{ item.content | b64decode | hadal_with_choices(_hadal_available, item.item != 'hadal') }}"
    _hadal_available: "{{ _hadal.settings | dict2items | rejectattr('key', 'in', _hadal_postponed) | items2dict }}"

- name: Check that the new version accepts the hosts
  ansible.builtin.import_tasks: doctor.yml
  vars: { _hadal_ignored_changes: "{{ _hadal_postponed | map('regex_replace', '^', 'changed behavior of ') | list }}" }

- name: Check that the new version accepts the S3 gateways
  when: _hadal_info.gateways | length > 0
  block:
    # A gateway's certificate cannot ask for this.
    - name: Look up the cluster's format
      ansible.builtin.command: "{{ _hadal_cli }} debug nn-stats"
      register: _hadal_stats
      changed_when: false
      delegate_to: "{{ _hadal_cluster.admin }}"

    - name: Run hadal doctor for each gateway
      ansible.builtin.command:
        cmd: >-
          runuser -u hadal-s3 -- {{ _hadal_binary }} --config /etc/hadal/s3/{{ item }}.toml --json doctor
          --format-version {{ (_hadal_stats.stdout | from_json).format_version }}
        chdir: /
      register: _hadal_gateway_doctor
      changed_when: false
      failed_when: "'findings' not in _hadal_gateway_doctor.stdout"
      loop: "{{ _hadal_info.gateways | list }}"

    - name: Check the gateways' findings
      ansible.builtin.fail:
        msg: "{{ _hadal_failed | list + [_hadal_how_to_choose] }}"
      when: _hadal_failed | length > 0
      loop: "{{ _hadal_gateway_doctor.results }}"
      loop_control: { label: "{{ item.item }}" }
      vars:
        # The other checks are meant for nodes.
        _hadal_failed: "{{ item.stdout | hadal_failed_checks(hadal_ignored_checks + ['(?!changed )'], []) }}"
