# Alert rules for Prometheus. Name this file under rule_files. docs/monitoring.md says how to scrape the nodes.
groups:
  - name: idb
    rules:
      - alert: IdbNodeDown
        expr: up{job="idb"} == 0
        for: 1m
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
          action: "Start it again. idb cluster status shows what is missing; idb cluster replace takes another node for it."
      - alert: IdbNodeNotReady
        expr: idb_ready == 0
        for: 2m
        annotations:
          summary: "Node {{ $labels.instance }} does not do its part"
          action: "GET /readyz says why."
      - alert: IdbGroupWithoutLeader
        expr: max by (group) (idb_group_leader) == 0
        for: 30s
        annotations:
          summary: "Group {{ $labels.group }} has no leader: its documents cannot be read or written"
          action: "A majority of its replicas is missing. idb cluster status names their nodes."
      - alert: IdbReplicaBehind
        expr: max by (group) (idb_group_commit_index) - on (group) group_right idb_group_applied_index > 10000
        for: 5m
        annotations:
          summary: "The replica of {{ $labels.group }} on {{ $labels.instance }} is far behind"
          action: "idb cluster status shows whether it catches up; idb cluster repair builds it anew."
      - alert: IdbDiskFull
        expr: idb_disk_full == 1
        annotations:
          summary: "Node {{ $labels.instance }} refuses writes for lack of space"
          action: "Free space, or move its replicas away with idb cluster drain."
      - alert: IdbDiskFillsUp
        expr: predict_linear(idb_disk_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day"
          action: "Add space or a node."
      - alert: IdbSlowDisk
        expr: rate(idb_engine_total{engine="log",what="sync_seconds"}[5m]) / ignoring(what) rate(idb_engine_total{engine="log",what="syncs"}[5m]) > 0.05
        for: 10m
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than 50 ms to sync the log"
          action: "Look for other programs that use it."
      - alert: IdbCopyOverdue
        expr: max(idb_backup_overdue) == 1
        for: 10m
        annotations:
          summary: "A copy of the cluster is overdue"
          action: "idb cluster status says why the last one failed."
      - alert: IdbClockOff
        expr: abs(idb_clock_off_seconds) > 5
        for: 5m
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong"
          action: "Run a time service on it."
      - alert: IdbTransactionStuck
        expr: max by (group) (idb_transaction_oldest_prepared_seconds) > 30
        for: 1m
        annotations:
          summary: "A transaction is prepared in {{ $labels.group }} and not decided"
          action: "idb txn list names it, and who waits for it."
