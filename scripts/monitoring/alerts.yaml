# Alert rules for Prometheus. List this file under rule_files. docs/monitoring.md explains how to scrape the nodes.
groups:
  - name: idb
    rules:
      - alert: IdbNodeDown
        expr: up{job="idb"} == 0
        for: 1m
        annotations:
          summary: "Node {{ $labels.instance }} is down"
          action: "Restart it. idb cluster status shows the impact, and idb cluster replace replaces a node that is permanently lost."
      - alert: IdbNodeNotReady
        expr: idb_ready == 0
        for: 2m
        annotations:
          summary: "Node {{ $labels.instance }} is not ready"
          action: "GET /readyz returns the reason."
      - alert: IdbGroupWithoutLeader
        expr: max by (group) (idb_group_leader) == 0
        for: 30s
        annotations:
          summary: "Group {{ $labels.group }} has no leader: its documents cannot be read or written"
          action: "The group has lost its quorum. idb cluster status lists the missing nodes."
      - alert: IdbReplicaBehind
        expr: max by (group) (idb_group_commit_index) - on (group) group_right idb_group_applied_index > 10000
        for: 5m
        annotations:
          summary: "The replica of {{ $labels.group }} on {{ $labels.instance }} has high replication lag"
          action: "idb cluster status shows whether it is catching up, and idb cluster repair rebuilds it."
      - alert: IdbDiskFull
        expr: idb_disk_full == 1
        annotations:
          summary: "Node {{ $labels.instance }} is rejecting writes because its disk is full"
          action: "Free disk space, or drain the node with idb cluster drain."
      - alert: IdbDiskFillsUp
        expr: predict_linear(idb_disk_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          action: "Add disk space or a node."
      - alert: IdbSlowDisk
        expr: rate(idb_engine_total{engine="log",what="sync_seconds"}[5m]) / ignoring(what) rate(idb_engine_total{engine="log",what="syncs"}[5m]) > 0.05
        for: 10m
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than 50 ms to sync the log"
          action: "Check for other processes that use the disk."
      - alert: IdbCopyOverdue
        expr: max(idb_backup_overdue) == 1
        for: 10m
        annotations:
          summary: "A scheduled backup is overdue"
          action: "idb cluster status shows why the last backup failed."
      - alert: IdbClockOff
        expr: abs(idb_clock_off_seconds) > 5
        for: 5m
        annotations:
          summary: "The clock of {{ $labels.instance }} is skewed"
          action: "Synchronize it with NTP."
      - alert: IdbTransactionStuck
        expr: max by (group) (idb_transaction_oldest_prepared_seconds) > 30
        for: 1m
        annotations:
          summary: "A transaction in {{ $labels.group }} is stuck in the prepared state"
          action: "idb txn list shows the transaction and its waiters."
      - alert: IdbLinkBehind
        expr: max by (link) (idb_link_lag_seconds) > 60
        for: 5m
        annotations:
          summary: "Link {{ $labels.link }} is more than a minute behind its source"
          action: "idb link status shows its state. A promotion now would lack those writes."
      - alert: IdbLinkFailing
        expr: max by (link) (idb_link_failing) == 1
        for: 2m
        annotations:
          summary: "Link {{ $labels.link }} cannot pull or apply changes"
          action: "idb link status shows the error."
      - alert: IdbLinkParked
        expr: max by (link) (idb_link_parked) > 0
        for: 5m
        annotations:
          summary: "Link {{ $labels.link }} has changes that its target rejects"
          action: "idb link parked lists them with the reason."
