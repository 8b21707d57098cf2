# The doctor comes last, because it reports the expiring certificates that this replaces.

- name: Renew the certificates
  ansible.builtin.import_tasks: steps/certificates.yml
  vars:
    _hadal_names: "{{ _hadal.certificates | list }}"

- name: Diagnose the hosts
  ansible.builtin.import_tasks: steps/doctor.yml
