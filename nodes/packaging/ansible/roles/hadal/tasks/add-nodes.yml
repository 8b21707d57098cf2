- name: Prepare the hosts
  ansible.builtin.import_tasks: steps/prepare.yml

- name: Start the nodes
  ansible.builtin.import_tasks: steps/start.yml

- name: Verify the cluster
  ansible.builtin.import_tasks: steps/finish.yml
