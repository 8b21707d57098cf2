# Leaves the certificates alone, and adds only the settings that `hadal doctor` can demand, so that
# the old version can otherwise still use the configuration.

- name: Diagnose the hosts
  ansible.builtin.import_tasks: steps/doctor.yml

- name: Look for DataNodes outside the inventory
  ansible.builtin.include_tasks: steps/unlisted.yml
  when: _hadal_is_admin

# Once the package is installed, a node that crashes or reboots comes back with the new defaults.
- name: Try the new version without installing it
  when: inventory_hostname in _hadal_plan.to_install
  vars:
    _hadal_candidate: /usr/lib/hadal-candidate
  block:
    - name: Copy the new binary
      ansible.builtin.copy:
        src: "{{ (_hadal_unpacked.results | selectattr('item', '==', _hadal.package) | first).stdout_lines[0] }}"
        dest: "{{ _hadal_candidate }}"
        mode: "0755"
      changed_when: false

    - name: Settle the changed defaults
      ansible.builtin.include_tasks: steps/changed-defaults.yml
      vars:
        # 0.5.0 refuses this key.
        _hadal_postponed: [namenode.min_write_replicas]

    # Not in `always`, with which the other hosts would continue after a failure.
    - name: Remove the new binary
      ansible.builtin.file:
        path: "{{ _hadal_candidate }}"
        state: absent
      changed_when: false

- name: Prepare the upgrade
  when: _hadal_is_admin and (_hadal_plan.to_install | length > 0 or _hadal_plan.has_old_binary)
  block:
    - name: Look for an open upgrade
      ansible.builtin.command: "{{ _hadal_cli }} --json dfsadmin -rollingUpgrade query"
      register: _hadal_upgrade
      changed_when: false

    # A resumed upgrade keeps its rollback image.
    - name: Open the upgrade
      ansible.builtin.command: "{{ _hadal_cli }} dfsadmin -rollingUpgrade prepare"
      changed_when: true
      when: (_hadal_upgrade.stdout | from_json).upgrade is none

    - name: Wait for the rollback image
      ansible.builtin.command: "{{ _hadal_cli }} --json dfsadmin -rollingUpgrade query"
      register: _hadal_upgrade
      changed_when: false
      until: _hadal_upgrade.rc == 0 and (_hadal_upgrade.stdout | from_json).upgrade.has_rollback_image | default(false)
      retries: "{{ hadal_timeout | int // 5 + 1 }}"
      delay: 5

- name: Install the new version
  ansible.builtin.include_tasks: steps/install.yml
  when: inventory_hostname in _hadal_plan.to_install

- name: Find the nodes that run the old version
  ansible.builtin.import_tasks: steps/inspect.yml

- name: Settle the remaining changed defaults
  ansible.builtin.import_tasks: steps/changed-defaults.yml
  vars: { _hadal_postponed: [] }

- name: Start any nodes that an interrupted run left down
  ansible.builtin.import_tasks: steps/start-units.yml
  vars:
    _hadal_roles: [journalnode, namenode, datanode]

- name: Wait for the nodes that run the new version
  ansible.builtin.import_tasks: steps/wait.yml
  vars:
    _hadal_awaited: "{{ _hadal_host_nodes | rejectattr('has_old_binary') | list }}"

- name: Restart the nodes that run the old version
  ansible.builtin.include_tasks: steps/roll.yml
  when: [_hadal_is_admin, _hadal_due | length > 0]
  vars:
    _hadal_due: "{{ _hadal_all_nodes | selectattr('is_active') | selectattr('has_old_binary') | list }}"

- name: Verify the cluster
  ansible.builtin.import_tasks: steps/finish.yml
