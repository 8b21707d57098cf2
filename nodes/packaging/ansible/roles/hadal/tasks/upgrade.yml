# Leaves the configuration and the certificates alone, so that the old version can still use them.

- name: Diagnose the hosts
  ansible.builtin.import_tasks: steps/doctor.yml

- name: Look for DataNodes outside the inventory
  ansible.builtin.include_tasks: steps/unlisted.yml
  when: _hadal_is_admin

# A resumed upgrade keeps its rollback image.
- name: Prepare the upgrade, and wait for the rollback image
  ansible.builtin.shell: |
    upgrade() { {{ _hadal_cli }} dfsadmin -rollingUpgrade "$1"; }
    upgrade query | grep '^Proceed\|^Preparing' || upgrade prepare
  register: _hadal_prepared
  changed_when: "'PREPARE' in _hadal_prepared.stdout or _hadal_prepared.attempts | default(1) > 1"
  until: "'Proceed with rolling upgrade' in _hadal_prepared.stdout"
  retries: "{{ hadal_timeout | int // 5 + 1 }}"
  delay: 5
  when: _hadal_is_admin and (_hadal_plan.to_install | length > 0 or _hadal_plan.has_old_binary)

- name: Install the new version
  ansible.builtin.include_tasks: steps/install.yml
  when: inventory_hostname in _hadal_plan.to_install

- name: Find the nodes that run the old version
  ansible.builtin.import_tasks: steps/inspect.yml

- name: Check that the new version accepts the hosts
  ansible.builtin.import_tasks: steps/doctor.yml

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
