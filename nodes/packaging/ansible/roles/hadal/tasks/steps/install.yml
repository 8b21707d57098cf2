# Installing restarts no node.

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ hadal_package }}"
    dest: /var/cache/hadal-package{{ hadal_package | splitext | last }}
    mode: "0644"
  register: _hadal_copy

# The `apt` and `dnf` modules skip a build that has the installed version number, and need Python
# bindings that a bare host may lack.
- name: Install the package
  ansible.builtin.shell: |
    set -e
    {% if hadal_package.endswith('.deb') %}
    export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    dpkg --force-confold --configure --pending || true
    apt-get install --yes --no-remove --no-install-recommends --reinstall --allow-downgrades \
      -o DPkg::Lock::Timeout={{ hadal_timeout }} -o DPkg::Options::=--force-confold {{ _hadal_copy.dest }}
    {% else %}
    rpm --upgrade --force {{ _hadal_copy.dest }}
    {% endif %}
  changed_when: true
