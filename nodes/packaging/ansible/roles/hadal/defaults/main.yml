# Set these in the inventory, or with -e. Any other variable that starts with `hadal_` is an error.

# --- The cluster. These must be the same on all hosts.

# Required. The cluster's name, as in hdfs://NAME/path.
hadal_nameservice: ""
# Where the control machine keeps the certificate authority. Keep it secret, and back it up.
hadal_state_dir: "{{ inventory_dir }}/hadal-{{ hadal_nameservice }}"
# The only host that has the superuser's key. The default is the NameNode with the lowest ID.
hadal_admin_host: ""
# Turns on Kerberos, HTTPS and encryption for Hadoop's clients.
hadal_kerberos_realm: ""
# Any other settings, by section, as in { namenode: { replication: 2 } }.
hadal_settings: {}

# --- Each host

# The IDs of the host's nodes. An ID never changes, even if its node moves to another host.
hadal_namenode: ""
hadal_journalnode: ""
hadal_datanode: ""
# Required. The absolute path of the .deb or the RPM on the control machine.
hadal_package: ""
# Required for DataNodes. One directory per disk, as in `datanode.dirs`.
hadal_data_dirs: []
hadal_rack: ""
# The name or IP address at which nodes and clients reach the host. The default is `ansible_host`,
# or else the host's name in the inventory.
hadal_address: ""
# The networks that can use Hadoop's protocols, the web UI and the metrics. Without Kerberos, their
# clients can act as any ordinary user. If empty, all networks can with Kerberos, and none without.
hadal_client_networks: []
# List only the ports that differ.
hadal_ports:
  namenode: 8020
  namenode_http: 9870
  journalnode: 8485
  journalnode_http: 8480
  datanode: 9866
  datanode_http: 9864
# The host's keytab on the control machine, which may be encrypted with ansible-vault. Leave this
# empty if the keytab is already on the host.
hadal_keytab: ""
# The absolute paths of files on the control machine to copy into /etc/hadal, such as
# hadoop-policy.xml. All users of the host can read them. Changing one restarts no node.
hadal_files: []
# Overrides `hadal_settings` for a host or a group.
hadal_host_settings: {}

# --- Each run

# The IDs of the nodes to remove, replace or restart, separated by commas.
hadal_nodes: ""
# How many DataNodes of one rack restart together.
hadal_batch_size: 1
# Restart nodes without `hadal ok-to-stop`, as a cluster without redundancy must.
hadal_allow_downtime: false
# How long to wait for one node, and for a decommission, in seconds.
hadal_timeout: 600
hadal_decommission_timeout: 86400
# The validity of new certificates.
hadal_certificate_days: 365
# Regular expressions for the checks of `hadal doctor` that may fail.
hadal_ignored_checks: []
# A `hadal` binary for the control machine, if it cannot run the one in the package.
hadal_local_binary: ""
