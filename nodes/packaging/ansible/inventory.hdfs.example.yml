# For taking over an HDFS cluster. The other hosts, and all disks and settings, come from HDFS.
hadal:
  hosts:
    nn1.example.com:
  vars:
    hadal_nameservice: lake
    hadal_package: "{{ inventory_dir }}/hadal.deb"
    hadal_hdfs_namenode: nn1.example.com
