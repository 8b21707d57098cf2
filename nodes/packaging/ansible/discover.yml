# Imported by rehearse.yml and takeover.yml. Writes hosts.yml, which common.yml then loads.

- name: Survey HDFS
  hosts: hadal
  become: true
  gather_facts: false
  strategy: ansible.builtin.linear
  any_errors_fatal: true
  vars:
    ansible_pipelining: true
  tasks:
    - name: Survey HDFS
      ansible.builtin.import_role: { name: hadal, tasks_from: survey.yml }

- name: Translate HDFS's settings
  hosts: hadal
  become: true
  gather_facts: false
  strategy: ansible.builtin.linear
  any_errors_fatal: true
  vars:
    ansible_pipelining: true
  tasks:
    - name: Translate HDFS's settings
      ansible.builtin.import_role: { name: hadal, tasks_from: translate.yml }
