# Imported by the other playbooks, which set `_hadal_action`.

# A play that matches no host would report success.
- name: Find the cluster
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Check for the group hadal
      ansible.builtin.fail:
        msg: The inventory has no hosts in the group `hadal`. See inventory.example.yml.
      when: groups.hadal | default([]) | length == 0

- name: Add the hosts that came from HDFS
  hosts: hadal
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Load the saved hosts
      ansible.builtin.import_role: { name: hadal, tasks_from: load.yml }

- name: Hadal
  hosts: hadal
  become: true
  gather_facts: false
  # Every step relies on the previous one having succeeded on all hosts.
  strategy: ansible.builtin.linear
  any_errors_fatal: true
  vars:
    ansible_pipelining: true
  roles: [hadal]
