rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a dead DataNode fires one alert, based on the active NameNode's view
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_state{instance="nn1",state="active"}', values: 1x40}
      - {series: 'hadal_namenode_state{instance="nn2",state="active"}', values: 0x40}
      - {series: 'hadal_namenode_state{instance="nn2",state="standby"}', values: 1x40}
      - {series: 'hadal_namenode_datanode_up{instance="nn1",datanode="dn1"}', values: 1x8 0x32}
      - {series: 'hadal_namenode_datanode_up{instance="nn2",datanode="dn1"}', values: 1x8 0x32}
      - {series: 'hadal_namenode_datanode_up{instance="nn1",datanode="dn2"}', values: 1x40}
      - {series: 'hadal_namenode_finding{instance="nn1",level="problem",kind="datanodes",check="DataNodes",remedy="start them"}', values: 1x40}
    alert_rule_test:
      - {eval_time: 2m, alertname: HadalDatanodeDead, exp_alerts: []}
      - eval_time: 5m
        alertname: HadalDatanodeDead
        exp_alerts:
          - exp_labels: {severity: warning, instance: nn1, datanode: dn1}
            exp_annotations:
              summary: DataNode dn1 is dead
              description: start them; see `hadal status`
      - eval_time: 5m
        alertname: HadalUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, kind: datanodes, check: DataNodes, remedy: start them}
            exp_annotations: {summary: "The cluster is unhealthy: DataNodes", description: start them}
      - {eval_time: 5m, alertname: HadalSlow, exp_alerts: []}
      - {eval_time: 5m, alertname: HadalNoActiveNamenode, exp_alerts: []}
      - {eval_time: 5m, alertname: HadalNoStandby, exp_alerts: []}
  - name: a quorum that depends on one availability zone, and data that is soon spread
    interval: 1m
    input_series:
      - {series: 'hadal_namenode_survives_availability_zone_loss{instance="nn1",part="quorum"}', values: 0x40}
      - {series: 'hadal_namenode_survives_availability_zone_loss{instance="nn1",part="data"}', values: 0x10 1x30}
    alert_rule_test:
      - eval_time: 35m
        alertname: HadalAvailabilityZoneRisk
        exp_alerts:
          - exp_labels: {severity: warning, instance: nn1, part: quorum}
            exp_annotations:
              summary: The quorum would not survive the loss of an availability zone
              description: see `hadal status`
  - name: one failover, and then many
    interval: 1m
    input_series:
      - {series: 'hadal_namenode_elections_total{instance="nn1"}', values: 1x10 2+1x5}
      - {series: 'hadal_namenode_elections_total{instance="nn2"}', values: 0x4 1x5 2+1x5}
    alert_rule_test:
      - {eval_time: 10m, alertname: HadalFrequentElections, exp_alerts: []}
      - eval_time: 14m
        alertname: HadalFrequentElections
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The active role keeps moving
              description: see `hadal status`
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
              description: see `hadal status`
  - name: a DataNode with a hung disk and one that is isolated
    interval: 15s
    input_series:
      - {series: 'hadal_datanode_hung_volumes{instance="dn1"}', values: 1x40}
      - {series: 'hadal_datanode_isolated{instance="dn1"}', values: 0x40}
      - {series: 'hadal_datanode_hung_volumes{instance="dn2"}', values: 0x40}
      - {series: 'hadal_datanode_isolated{instance="dn2"}', values: 1x40}
    alert_rule_test:
      - eval_time: 1m
        alertname: HadalVolumeHung
        exp_alerts:
          - exp_labels: {severity: critical, instance: dn1}
            exp_annotations:
              summary: A disk on dn1 is not responding
              description: see `hadal status`
      - eval_time: 1m
        alertname: HadalDatanodeIsolated
        exp_alerts:
          - exp_labels: {severity: critical, instance: dn2}
            exp_annotations:
              summary: dn2 cannot reach most other DataNodes
              description: see `hadal status`
  - name: a cluster that reports no metrics
    interval: 15s
    alert_rule_test:
      - eval_time: 5m
        alertname: HadalNoActiveNamenode
        exp_alerts:
          - exp_labels: {severity: critical, state: active}
            exp_annotations:
              summary: No NameNode is active
              description: see `hadal status`
  - name: one certificate that expires in 10 days and one that expires in 60
    interval: 15s
    input_series:
      - {series: 'hadal_certificate_expiry_seconds{instance="dn1"}', values: 864000x40}
      - {series: 'hadal_certificate_expiry_seconds{instance="dn2"}', values: 5184000x40}
    alert_rule_test:
      - eval_time: 5m
        alertname: HadalCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: dn1}
            exp_annotations:
              summary: The certificate for dn1 expires in 9d 23h 55m 0s
              description: Once it expires, clients and other nodes will reject this node. Run `hadal tls renew`; running nodes reload their certificates automatically.
  - name: a failed self-check fires an alert that names the cause
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_problem{instance="nn1",cause="audit_log"}', values: 1x40}
    alert_rule_test:
      - eval_time: 1m
        alertname: HadalNamenodeProblem
        exp_alerts:
          - exp_labels: {severity: warning, instance: nn1, cause: audit_log}
            exp_annotations:
              summary: nn1 is failing its audit_log check
              description: see `hadal status`
  - name: one full volume among volumes that have space
    interval: 15s
    input_series:
      - {series: 'hadal_datanode_capacity_bytes{instance="dn1",dir="/data/1"}', values: 100x60}
      - {series: 'hadal_datanode_remaining_bytes{instance="dn1",dir="/data/1"}', values: 0x60}
      - {series: 'hadal_datanode_capacity_bytes{instance="dn1",dir="/data/2"}', values: 100x60}
      - {series: 'hadal_datanode_remaining_bytes{instance="dn1",dir="/data/2"}', values: 80x60}
    alert_rule_test:
      - eval_time: 11m
        alertname: HadalVolumeAlmostFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: dn1, dir: /data/1}
            exp_annotations:
              summary: /data/1 on dn1 is almost full
              description: A full volume gets no new replicas. Free some space, or run `hadal balancer`.
  - name: one user exhausts the streams of one DataNode after another
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_resource_shortage{instance="nn1",resource="streams",node="dn1",state="exhausted",holder="etl"}', values: 1 1 1 stale}
      - {series: 'hadal_namenode_resource_shortage{instance="nn1",resource="streams",node="dn2",state="exhausted",holder="etl"}', values: _ _ _ 1 1 1}
    alert_rule_test:
      - eval_time: 75s
        alertname: HadalResourceExhausted
        exp_alerts:
          - exp_labels: {severity: warning, instance: nn1, resource: streams, holder: etl}
            exp_annotations:
              summary: A node has run out of streams, and user etl holds the most
              description: see `hadal status`
  - name: groups that stay without redundancy
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_state{instance="nn1",state="active"}', values: 1x80}
      - {series: 'hadal_namenode_endangered_groups{instance="nn1"}', values: 2x80}
      - {series: 'hadal_namenode_endangered_groups{instance="nn2"}', values: 2x80}
    alert_rule_test:
      - eval_time: 16m
        alertname: HadalGroupsEndangered
        exp_alerts:
          - exp_labels: {severity: critical, instance: nn1}
            exp_annotations:
              summary: 2 erasure coding groups have no redundancy left
              description: see `hadal status`
  - name: a slow journal disk is named, even if the active NameNode changes
    interval: 15s
    input_series:
      - {series: 'hadal_namenode_finding{instance="nn1",level="notice",kind="slow_journal",check="slow journal disk on jn2",remedy="look"}', values: 1x4 stale}
      - {series: 'hadal_namenode_finding{instance="nn2",level="notice",kind="slow_journal",check="slow journal disk on jn2",remedy="look"}', values: _x5 1x8}
    alert_rule_test:
      - eval_time: 150s
        alertname: HadalSlow
        exp_alerts:
          - exp_labels: {severity: warning, kind: slow_journal, check: slow journal disk on jn2, remedy: look}
            exp_annotations: {summary: slow journal disk on jn2, description: look}
      - {eval_time: 150s, alertname: HadalUnhealthy, exp_alerts: []}
