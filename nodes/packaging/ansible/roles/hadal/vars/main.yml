# Evaluated at each use, so they follow the latest result of the task that they read.

_hadal_info: "{{ _hadal_inspection.stdout | from_json }}"
_hadal_is_admin: "{{ inventory_hostname == _hadal_cluster.admin }}"
_hadal_local_binary: "{{ hadal_local_binary or _hadal_unpacked.results[0].stdout_lines[0] }}"
# Naming the certificate keeps a Kerberos ticket of root's from taking precedence.
_hadal_cli: "/usr/bin/hadal --config /etc/hadal/hadal.toml -D tls.name={{ _hadal_caller | default(_hadal.superuser) }}"
_hadal_binary: "{{ _hadal_candidate | default('/usr/bin/hadal') }}"
_hadal_as_node: >-
  runuser -u {{ _hadal_info.user }} {% for group in hadal_groups %}-G {{ group | quote }} {% endfor %}-- {{ _hadal_binary }}
_hadal_how_to_choose: >-
  Add the settings to hadal_settings, or to the host's file if you wrote that yourself. Correct any
  other files on the hosts. Then run upgrade.yml again.
_hadal_user_dir: "{{ hadal_state_dir }}/users/{{ hadal_new_user }}"
_hadal_host_nodes: "{{ _hadal.nodes | hadal_node_states(_hadal_info) }}"
# Use this on one host only, because it reads all of them.
_hadal_all_nodes: "{{ ansible_play_hosts_all | hadal_all_nodes(hostvars) }}"
_hadal_nameservice_status: "{{ (_hadal_status.stdout | from_json).nameservices[0] }}"
_hadal_datanodes: "{{ (_hadal_report.stdout | from_json).datanodes if _hadal_report is not skipped else [] }}"
_hadal_needs_no_peer: >-
  {{ hadal_namenode == _hadal.settings['cluster.namenodes'][0].id if _hadal_plan.is_new
     else _hadal_info.data.namenode | length > 0 }}
# The nodes that serve with an outdated configuration. start-units.yml restarts any others.
_hadal_reconfigured: >-
  {{ _hadal_all_nodes | selectattr('is_active') | selectattr('has_old_config') | list
     if _hadal_plan.is_running else [] }}
# Whether this host has a NameNode that is not being replaced.
_hadal_knows_old_nodes: >-
  {{ hadal_namenode not in [''] + _hadal_cluster.selected and _hadal_info.config is not none }}

# --- Migrations

_hadal_context:
  options: "{{ inventory_hostname | hadal_options(hostvars) }}"
  wanted: "{{ _hadal | default({}) }}"
_hadal_phase: "{{ (hadal_state_dir | hadal_progress).phase }}"
_hadal_has_image: "{{ (hadal_state_dir | hadal_progress).host == inventory_hostname }}"
_hadal_is_import: "{{ _hadal_action in ['rehearse', 'takeover'] }}"
_hadal_is_hdfs_up: >-
  {{ _hadal_cluster.members | map(attribute='host') | hadal_hosts_with(hostvars, '_hadal_hdfs', 'has_namenode') | length > 0 }}
_hadal_is_survey_new: "{{ 'summary' in hostvars[hadal_hdfs_namenode]._hadal_survey }}"
# These files hold text from the hosts. Ansible evaluates no templates in the result of a lookup.
_hadal_saved_survey: "{{ lookup('ansible.builtin.file', hadal_state_dir ~ '/survey.json') | from_json }}"
_hadal_saved: >-
  {{ lookup('ansible.builtin.file', hadal_state_dir ~ '/hosts.yml') | from_yaml
     if (hadal_state_dir ~ '/hosts.yml') is exists else {} }}
