# Installs the certificates in `_hadal_names`, the CA's certificate and its revocation list.

# The control machine keeps no node's key. It keeps each certificate, so that it can be revoked.
- name: Issue certificates
  ansible.builtin.shell: |
    set -e
    umask 077
    cd {{ hadal_state_dir | quote }}
    out=$(mktemp -d new.XXXXXX)
    trap 'rm -r $out' EXIT
    mkdir -p issued
    {% for name in _hadal_names %}
    {{ _hadal_local_binary | quote }} tls issue --role {{ _hadal.certificates[name] }} --name {{ name }} \
      --san {{ ([_hadal.address] + _hadal_info.names + (_hadal.gateway.names if name == hadal_s3_gateway else [])) | unique | map('quote') | join(' --san ') }} \
      --days {{ hadal_certificate_days }} --out $out ca >/dev/null
    cp $out/{{ name }}.pem issued/{{ name }}@$(date -u +%Y%m%dT%H%M%SZ).pem
    {% endfor %}
    cp ca/ca.pem $out
    [ ! -e ca/crl.pem ] || cp ca/crl.pem $out
    tar -C $out -c . | base64
  register: _hadal_issued
  changed_when: true
  failed_when: false
  no_log: true
  delegate_to: localhost
  vars: { ansible_become: false }

# `no_log` hides the errors along with the keys.
- name: Check that the certificates were issued
  ansible.builtin.fail:
    msg: "{{ _hadal_issued.stderr }}"
  when: _hadal_issued.rc != 0

# One task, so that an interrupted run cannot separate a certificate from its key.
- name: Install the certificates in /etc/hadal/tls
  ansible.builtin.shell:
    cmd: |
      set -e
      new=$(mktemp -d /etc/hadal/tls/.new.XXXXXX)
      trap 'rm -r $new' EXIT
      base64 -d | tar -C $new -xm --no-same-owner
      find $new -type f ! -name {{ _hadal.superuser }}-key.pem -exec chown -h {{ _hadal_info.user }}: {} +
      sync $new/*
      {% if hadal_s3_gateway %}
      for file in ca.pem crl.pem {{ hadal_s3_gateway }}-key.pem {{ hadal_s3_gateway }}.pem; do
        [ ! -e $new/$file ] || install -o hadal-s3 -m 600 $new/$file /etc/hadal/s3
      done
      sync /etc/hadal/s3/*.pem
      rm -f $new/{{ hadal_s3_gateway }}-key.pem $new/{{ hadal_s3_gateway }}.pem
      {% endif %}
      mv $new/* /etc/hadal/tls
    stdin: "{{ _hadal_issued.stdout }}"
  changed_when: true
  no_log: true

- name: Reload the certificates
  ansible.builtin.command: systemctl reload {{ _hadal_running | join(' ') }}
  changed_when: true
  when: _hadal_running | length > 0
  vars:
    _hadal_running: "{{ _hadal_host_nodes | selectattr('is_active') | map(attribute='unit') | list }}"
