- name: Apply the staged files
  ansible.builtin.shell: sync {{ item | quote }}.new && mv {{ item | quote }}.new {{ item | quote }}
  changed_when: true
  loop: >-
    {{ ([_hadal.keytab] if _hadal_keytab is changed else [])
       + ([] if _hadal_info.is_configured else ['/etc/hadal/hadal.toml']) }}

- name: Remove the superuser's key from all but the admin host
  ansible.builtin.command:
    cmd: rm {{ _hadal.superuser }}-key.pem {{ _hadal.superuser }}.pem
    chdir: /etc/hadal/tls
  changed_when: true
  when: not _hadal_is_admin and _hadal.superuser in _hadal_info.certificates

- name: Inspect the configured hosts
  ansible.builtin.import_tasks: inspect.yml
