# Stops the selected units for good, and keeps their data. Masking keeps a later run with an
# outdated inventory from starting them again.
- name: Stop and mask the nodes
  ansible.builtin.shell: |
    set -e
    systemctl stop {{ item.unit }}
    rm -f /etc/hadal/tls/{{ item.id }}.pem /etc/hadal/tls/{{ item.id }}-key.pem
    systemctl disable {{ item.unit }}
    systemctl mask {{ item.unit }}
  changed_when: true
  loop: "{{ _hadal_plan.selected_units | selectattr('host', 'eq', inventory_hostname) | rejectattr('is_masked') | list }}"
  loop_control: { label: "{{ item.id }}" }
