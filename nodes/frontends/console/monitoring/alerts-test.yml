rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a DataNode that dies is told once, by the active NameNode's view
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_state{instance="nn1",state="active"}', values: 1x40}
      - {series: 'hadal_namenode_state{instance="nn2",state="active"}', values: 0x40}
      - {series: 'hadal_namenode_state{instance="nn2",state="standby"}', values: 1x40}
      - {series: 'hadal_namenode_datanode_up{instance="nn1",datanode="dn1"}', values: 1x8 0x32}
      - {series: 'hadal_namenode_datanode_up{instance="nn2",datanode="dn1"}', values: 1x8 0x32}
      - {series: 'hadal_namenode_datanode_up{instance="nn1",datanode="dn2"}', values: 1x40}
    alert_rule_test:
      - {eval_time: 2m, alertname: HadalDatanodeDead, exp_alerts: []}
      - eval_time: 5m
        alertname: HadalDatanodeDead
        exp_alerts:
          - exp_labels: {severity: warning, instance: nn1, datanode: dn1}
            exp_annotations:
              summary: DataNode dn1 is dead
              description: Its blocks are copied from other replicas.
      - {eval_time: 5m, alertname: HadalNoActiveNamenode, exp_alerts: []}
      - {eval_time: 5m, alertname: HadalNoStandby, exp_alerts: []}
  - name: a cluster without an active NameNode
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_state{instance="nn2",state="active"}', values: 0x40}
      - {series: 'hadal_namenode_state{instance="nn2",state="standby"}', values: 1x40}
    alert_rule_test:
      - eval_time: 5m
        alertname: HadalNoActiveNamenode
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No NameNode is active
              description: Files can be neither read nor written. Look whether a majority of JournalNodes answers.
  - name: a cluster of which nothing is heard
    interval: 15s
    alert_rule_test:
      - eval_time: 5m
        alertname: HadalNoActiveNamenode
        exp_alerts:
          - exp_labels: {severity: critical, state: active}
            exp_annotations:
              summary: No NameNode is active
              description: Files can be neither read nor written. Look whether a majority of JournalNodes answers.
  - name: a certificate with ten days left, and one with sixty
    interval: 15s
    input_series:
      - {series: 'hadal_certificate_expiry_seconds{instance="dn1"}', values: 864000x40}
      - {series: 'hadal_certificate_expiry_seconds{instance="dn2"}', values: 5184000x40}
    alert_rule_test:
      - eval_time: 5m
        alertname: HadalCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, instance: dn1}
            exp_annotations:
              summary: The certificate of dn1 ends in 9d 23h 55m 0s
              description: Nobody accepts the node after that. `hadal tls renew` makes a new one, and no restart is needed.
