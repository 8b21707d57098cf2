# Changes nothing on any host.

- name: Read the inventory
  ansible.builtin.set_fact:
    _hadal_cluster: "{{ groups.hadal | hadal_cluster(hostvars) }}"
  run_once: true

- name: Check the inventory
  ansible.builtin.fail:
    msg: "{{ _hadal_cluster.problems }}"
  when: _hadal_cluster.problems | length > 0
  run_once: true

- name: Generate the configuration
  ansible.builtin.set_fact:
    _hadal: "{{ inventory_hostname | hadal_host(hostvars, _hadal_cluster) }}"

- name: Unpack the package on the control machine
  ansible.builtin.command:
    argv: [bash, "{{ role_path }}/files/unpack", "{{ item }}"]
  loop: "{{ _hadal_cluster.packages }}"
  register: _hadal_unpacked
  changed_when: false
  run_once: true
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Check the settings
  ansible.builtin.shell:
    cmd: |
      hadal={{ _hadal_local_binary | quote }}
      "$hadal" --config /dev/stdin getconf >/dev/null || exit
      "$hadal" --help | grep -q ok-to-stop || { echo "hadal_package must be newer than 0.3.0" >&2; exit 1; }
    # Unlike the nodes' file, this one has all settings.
    stdin: "{{ _hadal.gateway.toml }}"
  changed_when: false
  delegate_to: localhost
  vars: { ansible_become: false }

- name: Find Python
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", python]

- name: Inspect the hosts
  ansible.builtin.import_tasks: inspect.yml

- name: Compare the hosts with the inventory
  ansible.builtin.set_fact:
    _hadal_plan: >-
      {{ ansible_play_hosts_all | hadal_plan(hostvars, cluster=_hadal_cluster, action=_hadal_action,
           state_dir=hadal_state_dir, packages=_hadal_unpacked.results,
           is_limited=ansible_play_hosts_all | length < groups.hadal | length) }}
  run_once: true

- name: Check the hosts
  ansible.builtin.fail:
    msg: "{{ _hadal_plan.problems }}"
  # Ending a rehearsal must work on whichever hosts are up.
  when: _hadal_plan.problems | length > 0 and not (_hadal_action == 'rehearse' and hadal_clean_up | bool)
  run_once: true
