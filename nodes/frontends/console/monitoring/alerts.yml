# Alert rules for Prometheus. `promtool test rules alerts-test.yml` tries them.
#
# Every NameNode tells its own view. What only the active one judges is asked of that one.
groups:
  - name: hadal
    rules:
      - alert: HadalNoActiveNamenode
        expr: sum(hadal_namenode_state{state="active"}) < 1 or absent(hadal_namenode_state{state="active"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No NameNode is active
          description: Files can be neither read nor written. Look whether a majority of JournalNodes answers.
      - alert: HadalNoStandby
        expr: sum(hadal_namenode_state{state="standby"}) < 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No NameNode stands by
          description: If the active NameNode fails now, nobody takes over.
      - alert: HadalNodeUnhealthy
        expr: hadal_namenode_healthy == 0 or hadal_datanode_healthy == 0 or hadal_journalnode_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not well"
          description: Its /healthz tells why.
      - alert: HadalDatanodeDead
        expr: hadal_namenode_datanode_up == 0 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "DataNode {{ $labels.datanode }} is dead"
          description: Its blocks are copied from other replicas.
      - alert: HadalMissingBlocks
        expr: hadal_namenode_missing_blocks > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} blocks have no good replica"
          description: Parts of files cannot be read. `hadal fsck / -list-corruptfileblocks` names the files.
      - alert: HadalUnderReplicated
        expr: hadal_namenode_under_replicated_blocks > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} blocks have had too few replicas for an hour"
          description: There may be too few DataNodes for the replication that files ask for, or no room left on them.
      - alert: HadalVolumeFailed
        expr: hadal_datanode_failed_volumes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volumes of {{ $labels.instance }} failed"
          description: The DataNode goes on without them. Replace the disks and restart it.
      - alert: HadalSafeMode
        expr: hadal_namenode_safe_mode == 1 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Safe mode has been on for ten minutes
          description: Files can be read, not changed. `hadal dfsadmin -safemode get` tells what it waits for.
      - alert: HadalJournalnodeDown
        expr: min by (journalnode) (hadal_namenode_journalnode_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "JournalNode {{ $labels.journalnode }} does not answer"
          description: Without a majority of JournalNodes nothing can be written.
      - alert: HadalStandbyBehind
        expr: hadal_namenode_behind_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is a minute behind the journal"
          description: A failover to it would take longer.
      - alert: HadalAlmostFull
        expr: hadal_namenode_used_bytes / (hadal_namenode_used_bytes + hadal_namenode_remaining_bytes) > 0.9 and on(instance) hadal_namenode_state{state="active"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The DataNodes are {{ $value | humanizePercentage }} full"
          description: Add DataNodes or volumes, or delete files.
      - alert: HadalSlowCalls
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(hadal_namenode_call_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One call in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: Look at the load of its event loop and at the disks of the JournalNodes.
      - alert: HadalAuditLogIncomplete
        expr: increase(hadal_namenode_lost_audit_lines_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} lacks lines"
          description: The NameNode's own log tells why. The disk may be full.
      - alert: HadalCertificateEnds
        expr: hadal_certificate_expiry_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: Nobody accepts the node after that. `hadal tls renew` makes a new one, and no restart is needed.
