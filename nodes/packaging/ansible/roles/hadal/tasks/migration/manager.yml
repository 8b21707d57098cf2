# Has a cluster manager, or the operator, `_hadal_verb` all of HDFS. The next step waits for that.

- name: Run hadal_hdfs_{{ _hadal_verb }} # noqa: command-instead-of-shell
  # The operator supplies this command, which may use shell syntax.
  ansible.builtin.shell: "{{ hadal_hdfs_stop if _hadal_verb == 'stop' else hadal_hdfs_start }}"
  changed_when: true
  when: _hadal_is_admin and hadal_hdfs_control == 'manager'

- name: Ask the operator to {{ _hadal_verb }} HDFS
  ansible.builtin.debug:
    msg: >-
      {{ _hadal_verb | upper }} ALL OF HDFS NOW.
      {% if _hadal_action == 'export' %}First give your cluster manager the settings in {{ hadal_state_dir }}/export.txt.{% endif %}
      The playbook waits for up to {{ hadal_hdfs_timeout }} seconds, and continues by itself.
  when: _hadal_is_admin and hadal_hdfs_control == 'manual'
