# Alerts for a small team: "critical" is worth waking somebody.
# The stores of a machine share disks and a certificate. The rules with label_replace therefore fire once for each
# machine, with its name as the instance; for targets without the label "machine" they fire once for each target.
groups:
  - name: flaredb
    rules:
      - alert: FlareDBUnhealthy
        expr: max(flaredb_cluster_health) > 0 or absent(flaredb_cluster_health)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is not healthy, so the next restart or failure may stop it: flaredb status says why. If that finds nothing, Prometheus gets no verdict: it must scrape every member of PD, with the parameter health."

      - alert: FlareDBMachineDown
        expr: count by (machine) (up{job="tikv",machine!=""}) > 1 unless on (machine) up{job="tikv"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "None of the {{ $value }} stores of machine {{ $labels.machine }} answers. Run flaredb status."

      - alert: FlareDBProcessDown
        expr: >-
          up{job=~"pd|tikv"} == 0 unless on (machine)
          (count by (machine) (up{job="tikv",machine!=""}) > 1 unless on (machine) up{job="tikv"} == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} does not answer: it is down or frozen, or its disk hangs. Run flaredb doctor. The cluster survives one such machine, not two."

      - alert: FlareDBStoresUnreachable
        expr: (avg(avg by (machine) (up{job="tikv"})) or vector(0)) <= 0.5
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "At least half of the machines or stores do not answer, or Prometheus has no targets in the job tikv. Run flaredb status."

      - alert: FlareDBMetricsMissing
        expr: up{job=~"pd|tikv"} == 1 unless on (job, instance) (service_member_role{job="pd"} or tikv_raftstore_leader_missing{job="tikv"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers without the metrics of {{ $labels.job }}, so its alerts cannot fire. Check its address and job in prometheus.yml."

      - alert: FlareDBUnavailable
        expr: tikv_raftstore_leader_missing > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} find no leader: their regions are unavailable, or this store is cut off. flaredb status says which."

      - alert: FlareDBStoreLost
        expr: pd_cluster_status{type="store_disconnected_count"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "PD gets no heartbeats from {{ $value }} stores. Start them again before max-store-down-time has passed."

      - alert: FlareDBStoreDown
        expr: pd_cluster_status{type="store_down_count"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} stores have been silent for max-store-down-time. PD replaces their replicas if other stores have room."

      - alert: FlareDBReplicasMissing
        expr: pd_regions_status{type="miss-peer-region-count"} > 0
        for: 40m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} regions have too few replicas, and PD cannot repair them: flaredb status says why."

      - alert: FlareDBReplicasDown
        expr: pd_regions_status{type="down-peer-region-count"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} regions have a replica that does not answer."

      - alert: FlareDBReplicaDamaged
        expr: >-
          flaredb_damaged_stores{state="damaged"} > 0
          or time() - (flaredb_damage_timestamp_seconds > 0) < 3600
          or increase(flaredb_replica_checks_total{result=~"rebuilt|unreadable|unclear"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica differed from the others, or could not be read. flaredb status or the log of {{ $labels.instance }} names its store: look at that disk."

      - alert: FlareDBStoresDisagree
        expr: increase(flaredb_raft_messages_refused_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses messages of another store: one of them has lost data."

      - alert: FlareDBDiskLow
        expr: >-
          count by (machine, instance) (label_replace(label_replace(
          tikv_store_size_bytes{type="available"} / ignoring (type) tikv_store_size_bytes{type="capacity"} < 0.2
          or tikv_store_size_bytes{type="available"} < ignoring (type) 1.5 * flaredb_disk_reserve_bytes,
          "target", "$1", "instance", "(.*)"), "instance", "$1", "machine", "(.+)"))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.instance }} has less than a fifth left, or is close to its reserve. Make room there, or add a machine."

      - alert: FlareDBStoreCannotMakeRoom
        expr: flaredb_low_space_stores{state="blocked"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} stores are nearly full, and no other can take their replicas: flaredb status names them. Make room, delete data, or add a machine."

      - alert: FlareDBDiskFull
        expr: >-
          count by (machine, instance) (label_replace(label_replace(
          tikv_store_size_bytes{type="available"} / ignoring (type) tikv_store_size_bytes{type="capacity"} < 0.1
          or flaredb_disk_full > 0,
          "target", "$1", "instance", "(.*)"), "instance", "$1", "machine", "(.+)"))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} is full or has less than a tenth left. New data is refused once most replicas of a region are on full disks: make room, delete data, or add a machine."

      - alert: FlareDBPdDiskFull
        expr: flaredb_pd_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of PD on {{ $labels.instance }} is full or nearly so. Make room there: the member stops working once its reserved space is used up."

      - alert: FlareDBDiskSlow
        expr: >-
          max by (machine, instance) (label_replace(label_replace(
          histogram_quantile(0.99, rate(tikv_raftstore_append_log_duration_seconds_bucket[5m])) > 0.1,
          "target", "$1", "instance", "(.*)"), "instance", "$1", "machine", "(.+)"))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }}, and writes wait for them."

      - alert: FlareDBDiskStalled
        expr: >-
          max without (target) (label_replace(label_replace(
          flaredb_disk_stalled == 1,
          "target", "$1", "instance", "(.*)"), "instance", "$1", "machine", "(.+)"))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.job }} on {{ $labels.instance }} hangs or is very slow. Check the disk and the load of that machine."

      - alert: FlareDBRegionsStuck
        expr: flaredb_stuck_replicas > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} cannot commit or find no leader: flaredb status says why. If a majority is permanently lost: flaredb ctl unsafe remove-failed-stores."

      - alert: FlareDBMoveStalled
        expr: max_over_time(flaredb_stalled_moves[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} moves make no progress: flaredb status names the step that they wait for."

      - alert: FlareDBReplicaStranded
        expr: flaredb_stranded_replicas > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} removed replicas are still on their stores and block moves there: flaredb status names them."

      - alert: FlareDBStoreSaturated
        expr: >-
          rate(tikv_thread_cpu_seconds_total{name="main",job="tikv"}[5m]) - ignoring (name) rate(flaredb_idle_poll_seconds_total[5m]) > 0.9
          or (rate(process_cpu_seconds_total{job="tikv"}[5m]) - rate(flaredb_idle_poll_seconds_total[5m])) / tikv_server_cpu_cores_quota > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The store at {{ $labels.instance }} uses all of its core or of its CPU quota: run more stores, or raise the quota."

      - alert: FlareDBRefusing
        expr: sum by (machine, instance, full) (rate(flaredb_busy_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests, because a queue is full ({{ $labels.full }})."

      - alert: FlareDBOverloaded
        expr: sum by (machine, instance) (rate(flaredb_overload_refusals_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Calls for the store at {{ $labels.instance }} have been refused as overloaded for 5 minutes: flaredb top says what would help."

      - alert: FlareDBRestarting
        expr: changes(process_start_time_seconds{job=~"pd|tikv"}[15m]) > 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} has started {{ $value }} times in 15 minutes: its log says why."

      - alert: FlareDBNoPdLeader
        expr: (sum(service_member_role{service="PD"}) or vector(0)) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "PD has no leader, or Prometheus cannot reach it: more than half of its members must run. New clients cannot connect."

      - alert: FlareDBPdLeaderMoves
        expr: sum(changes(service_member_role{service="PD"}[15m])) > 6
        labels: {severity: warning}
        annotations:
          summary: "PD's leader has changed more than three times in 15 minutes: look at the network and the load of its machines."

      - alert: FlareDBClocksDiffer
        expr: flaredb_leases_suspended == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} runs at a different rate than those of other stores, so reads are slower. flaredb doctor compares clocks."

      - alert: FlareDBClockWrong
        expr: flaredb_wrong_clocks > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of a store or PD member is wrong: flaredb status names it."

      - alert: FlareDBBackupOld
        expr: time() - (flaredb_backup_timestamp_seconds > 0) > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The newest backup of all data is {{ $value | humanizeDuration }} old: see flaredb status, or the log of the job that makes backups."

      - alert: FlareDBNoBackup
        expr: flaredb_backup_loss_seconds{data="database"} > 3600 and ignoring(data) flaredb_backup_timestamp_seconds == 0 and ignoring(data) flaredb_backup_window_seconds == 0
        labels: {severity: warning}
        annotations:
          summary: "There is no backup, so a disaster would lose all data ({{ $value | humanizeDuration }} of writes): set backup-place."

      - alert: FlareDBContinuousBackupBehind
        expr: flaredb_backup_loss_seconds{data="database"} > 60 and ignoring(data) flaredb_backup_window_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A disaster would lose the last {{ $value | humanizeDuration }} of the database: flaredb status says why."

      - alert: FlareDBContinuousBackupLocked
        expr: flaredb_late_holds{work="backup",cause="lock"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transaction's lock stops the continuous backup: flaredb status names it and the command that ends it. See docs/operations.md#late-garbage-collection-or-backup."

      - alert: FlareDBGarbageCollectionLate
        expr: flaredb_late_holds{work="gc"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Garbage collection is late (cause: {{ $labels.cause }}), so old versions fill the disks: flaredb status names what holds it. See docs/operations.md#late-garbage-collection-or-backup."

      - alert: FlareDBBackupFails
        expr: flaredb_backup_failed == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "PD's backups fail: flaredb status says why."

      - alert: FlareDBCertificateEnds
        expr: >-
          min without (target) (label_replace(label_replace(
          flaredb_certificate_expires_seconds - time() < 30 * 86400,
          "target", "$1", "instance", "(.*)"), "instance", "$1", "machine", "(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.job }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}: docs/reference/security.md says how to renew it."
