- name: Format or bootstrap the NameNode if it needs that
  ansible.builtin.command:
    cmd: >-
      {{ _hadal_as_node }} --config /etc/hadal/hadal.toml
      namenode -firstStart --id {{ hadal_namenode }} --timeout {{ hadal_timeout }}s
    chdir: /
  register: _hadal_first_start
  changed_when: not _hadal_first_start.stdout.startswith('already')

- name: Start the NameNode
  ansible.builtin.import_tasks: start-units.yml
  vars: { _hadal_roles: [namenode] }
