# S3 gateways keep no state, so they come and go with the inventory.

- name: Apply the inventory to the S3 gateways
  when: _hadal_action not in ['upgrade', 'restart']
  block:
    - name: Remove the gateways that the inventory no longer has
      ansible.builtin.shell:
        cmd: systemctl disable --now hadal-s3@{{ item | quote }} && rm -f {{ item | quote }}{-key.pem,.pem,.toml}
        chdir: /etc/hadal/s3
        executable: /bin/bash
      changed_when: true
      loop: "{{ _hadal_info.gateways | reject('eq', hadal_s3_gateway) | list }}"

    - name: Create the directory for new buckets
      ansible.builtin.shell: |
        dfs() { {{ _hadal_cli }} dfs "$@" {{ _hadal.gateway.bucket_root | quote }}; }
        dfs -test -d || { dfs -mkdir -p && dfs -chmod 1777 && echo created; }
      register: _hadal_bucket_root
      changed_when: "'created' in _hadal_bucket_root.stdout"
      when: _hadal_is_admin and _hadal_cluster.has_gateways

    - name: Configure the gateway
      ansible.builtin.copy:
        content: "{{ _hadal.gateway.toml }}"
        dest: /etc/hadal/s3/{{ hadal_s3_gateway }}.toml
        mode: "0644"
      when: hadal_s3_gateway != ''

- name: Find the gateways that are down or outdated
  ansible.builtin.import_tasks: inspect.yml

- name: Restart those gateways, one at a time
  ansible.builtin.include_tasks: restart-gateway.yml
  loop: "{{ ansible_play_hosts_all | hadal_due_gateways(hostvars, _hadal_action == 'restart' and not _hadal_cluster.selected) if _hadal_is_admin else [] }}"
  loop_control: { loop_var: _hadal_gateway, label: "{{ _hadal_gateway.id }}" }
