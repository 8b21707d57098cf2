# Prometheus alerting rules. Test them with `promtool test rules alerts-test.yml`.
#
# Each NameNode exports its own view of the cluster. Rules that depend on the active NameNode's view select that instance.
# The NameNodes also export the findings of `hadal status`. Where there is one, a rule takes its remedy from there.
groups:
  - name: hadal
    rules:
      # These two drop the instance, so that a failover does not restart the wait.
      - alert: HadalUnhealthy
        expr: max without (instance, level) (hadal_namenode_finding{level="problem"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is unhealthy: {{ $labels.check }}"
          description: "{{ $labels.remedy }}"
      - alert: HadalSlow
        expr: max without (instance, level) (hadal_namenode_finding{kind=~"slow_journal|slow_datanodes|slow_calls"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.check }}"
          description: "{{ $labels.remedy }}"
      - alert: HadalNoActiveNamenode
        expr: sum(hadal_namenode_state{state="active"}) < 1 or absent(hadal_namenode_state{state="active"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No NameNode is active
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=~\"active|quorum\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalNoStandby
        expr: sum(hadal_namenode_state{state="standby"}) < 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No standby NameNode is available
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"namenode\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalFrequentElections
        expr: sum(increase(hadal_namenode_elections_total[10m])) >= 4
        labels: {severity: warning}
        annotations:
          summary: The active role keeps moving
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"elections\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalFrequentLeaseLapses
        expr: increase(hadal_namenode_lease_lapses_total[10m]) >= 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} often fails to renew its lease in time"
          description: Calls pause each time. Check the CPU load and the network of the NameNode and JournalNode hosts.
      - alert: HadalNodeUnhealthy
        expr: hadal_namenode_healthy == 0 or hadal_datanode_healthy == 0 or hadal_journalnode_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is unhealthy"
          description: Check the node's /healthz endpoint for the reason.
      - alert: HadalNamenodeProblem
        expr: hadal_namenode_problem == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is failing its {{ $labels.cause }} check"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"namenode\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalStandbyNotReady
        expr: hadal_namenode_ready == 0 and on(instance) hadal_namenode_state{state="standby"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready to take over"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"namenode\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalLogBlocked
        expr: hadal_log_blocked == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Nothing is reading the log of {{ $labels.instance }}"
          description: The node keeps running, but it drops log lines once 4 MiB are waiting. Check journald or the container runtime.
      - alert: HadalDatanodeDead
        expr: hadal_namenode_datanode_up == 0 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "DataNode {{ $labels.datanode }} is dead"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"datanodes\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalAvailabilityZoneRisk
        expr: hadal_namenode_survives_availability_zone_loss == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.part }} would not survive the loss of an availability zone"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"availability_zones\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalMissingBlocks
        expr: hadal_namenode_missing_blocks > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} blocks are missing"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"missing_blocks\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalRecoveryLostBytes
        expr: increase(hadal_namenode_recovery_lost_bytes_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: Open files have lost bytes
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"lost_bytes\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalUnderReplicated
        expr: hadal_namenode_under_replicated_blocks > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} blocks have been under-replicated for an hour"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"under_replicated\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalGroupsEndangered
        expr: hadal_namenode_endangered_groups > 0 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} erasure coding groups have no redundancy left"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"endangered_groups\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalVolumeFailed
        expr: hadal_datanode_failed_volumes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volumes have failed on {{ $labels.instance }}"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"failed_volumes\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalVolumeHung
        expr: hadal_datanode_hung_volumes > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A disk on {{ $labels.instance }} is not responding"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"impaired_datanodes\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalDatanodeIsolated
        expr: hadal_datanode_isolated == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach most other DataNodes"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"impaired_datanodes\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalSafeMode
        expr: hadal_namenode_safe_mode == 1 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Safe mode has been on for 10 minutes
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"safe_mode\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalJournalnodeDown
        expr: min by (journalnode) (hadal_namenode_journalnode_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "JournalNode {{ $labels.journalnode }} is not responding"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"journalnode\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalStandbyBehind
        expr: hadal_namenode_behind_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is more than a minute behind the journal"
          description: A failover to this NameNode would take longer.
      - alert: HadalAlmostFull
        expr: hadal_namenode_used_bytes / (hadal_namenode_used_bytes + hadal_namenode_remaining_bytes) > 0.9 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The DataNodes are {{ $value | humanizePercentage }} full"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"capacity\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalVolumeAlmostFull
        expr: hadal_datanode_remaining_bytes / hadal_datanode_capacity_bytes < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dir }} on {{ $labels.instance }} is almost full"
          description: A full volume gets no new replicas. Free some space, or run `hadal balancer`.
      # The worst node can change with every scrape, which would restart the wait.
      - alert: HadalResourceExhausted
        expr: max without (node, state) (hadal_namenode_resource_shortage{state="exhausted"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A node has run out of {{ $labels.resource }}{{ with $labels.holder }}, and user {{ . }} holds the most{{ end }}"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"resource\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalNamespaceAlmostFull
        expr: max without (state) (hadal_namenode_resource_shortage{resource="namespace_memory"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The namespace is outgrowing the memory of {{ $labels.node }}{{ with $labels.holder }}, and user {{ . }} owns the most{{ end }}"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=\"resource\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalSlowCalls
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(hadal_namenode_call_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "99th percentile call latency is {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: '{{ range query "max by (remedy) (hadal_namenode_finding{kind=~\"slow_calls|slow_journal\"})" }}{{ .Labels.remedy }}; {{ end }}see `hadal status`'
      - alert: HadalKmsFailing
        expr: increase(hadal_namenode_failed_key_fetches_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot get keys from the KMS"
          description: Files cannot be created in some or all encryption zones. Check the NameNode's log, and run `hadal doctor` on its host.
      - alert: HadalAuditLogIncomplete
        expr: increase(hadal_namenode_lost_audit_lines_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log on {{ $labels.instance }} is missing lines"
          description: Check the NameNode's log for the cause. The disk may be full.
      - alert: HadalCertificateExpiring
        expr: hadal_certificate_expiry_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate for {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Once it expires, clients and other nodes will reject this node. Run `hadal tls renew`; running nodes reload their certificates automatically.
