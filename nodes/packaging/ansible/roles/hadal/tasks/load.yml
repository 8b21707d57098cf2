- name: Load hosts.yml
  ansible.builtin.add_host:
    name: "{{ item.name }}"
    groups: hadal
    inventory_dir: "{{ inventory_dir }}"
    hadal_namenode: "{{ item.hadal_namenode | default(omit) }}"
    hadal_journalnode: "{{ item.hadal_journalnode | default(omit) }}"
    hadal_datanode: "{{ item.hadal_datanode | default(omit) }}"
    hadal_address: "{{ item.hadal_address | default(omit) }}"
    hadal_ports: "{{ item.hadal_ports | default(omit) }}"
    hadal_data_dirs: "{{ item.hadal_data_dirs | default(omit) }}"
    hadal_user: "{{ item.hadal_user | default(omit) }}"
    hadal_groups: "{{ item.hadal_groups | default(omit) }}"
    hadal_admin_host: "{{ item.hadal_admin_host | default(omit) }}"
    hadal_imported_settings: "{{ item.hadal_imported_settings | default(omit) }}"
    hadal_imported_host_settings: "{{ item.hadal_imported_host_settings | default(omit) }}"
  loop: "{{ _hadal_saved | hadal_saved_hosts(groups.hadal, hostvars) if _hadal_saved else [] }}"
  loop_control: { label: "{{ item.name }}" }
  changed_when: false
