# Three hosts, which survive the loss of any one. roles/hadal/defaults/main.yml lists all variables.
hadal:
  hosts:
    10.0.0.1: { hadal_journalnode: jn1, hadal_datanode: dn1, hadal_namenode: nn1 }
    10.0.0.2: { hadal_journalnode: jn2, hadal_datanode: dn2, hadal_namenode: nn2 }
    10.0.0.3: { hadal_journalnode: jn3, hadal_datanode: dn3 }
  vars:
    hadal_nameservice: lake
    hadal_package: "{{ inventory_dir }}/hadal.deb"
    hadal_data_dirs: [/data/1/hadal, /data/2/hadal]
    hadal_client_networks: [10.0.0.0/24]
