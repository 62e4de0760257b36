# Alerts for Kvorum, and the recording rules that they share. docs/operations/alerts.md says for each alert what it means and what to do.
#
# The name of the nodes' scrape job has to contain "kvorum", that of `kvorum backup` "kvorum" and "backup".
# The labels `cluster`, `namespace` and `job` together name a cluster, whatever other labels its targets have.
# `runbook_url` is the page's path in the package: put the address under which your team reads it in front of it.
groups:
  - name: kvorum-recording
    rules:
      - record: job:kvorum_calls:rate5m
        expr: sum by (cluster, namespace, job) (rate(kvorum_calls_total[5m]))
      - record: job:kvorum_call_duration_seconds:p99_rate5m
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, namespace, job, le) (rate(kvorum_call_duration_seconds_bucket{method!~"watch|work"}[5m]))
          )
      - record: job:kvorum_raft_proposals_failed:ratio_rate5m
        expr: |
          sum by (cluster, namespace, job) (rate(kvorum_raft_proposals_failed_total[5m]))
            /
          (
            sum by (cluster, namespace, job) (rate(kvorum_raft_proposals_failed_total[5m]))
              +
            sum by (cluster, namespace, job) (rate(kvorum_raft_proposals_committed_total[5m]))
          )
      - record: instance:kvorum_log_fsync_duration_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(kvorum_log_fsync_duration_seconds_bucket[5m]))

  - name: kvorum-cluster
    rules:
      - alert: KvorumNoLeader
        expr: max by (cluster, namespace, job) (kvorum_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader: it takes no writes"
          description: No node of {{ $labels.job }} has known a leader for a minute. Most often a majority of the nodes is down or cut off.
          runbook_url: docs/operations/alerts.md#kvorumnoleader
      - alert: KvorumClusterUnreachable
        # Service discovery drops the target of a pod that is gone: `up` is then absent, not 0.
        # To alert for longer than a day, put the job's name into the last line and uncomment it. The chart does so.
        expr: |
          group by (cluster, namespace, job) (last_over_time(up{job=~".*kvorum.*", job!~".*backup.*"}[1d]))
            unless
          group by (cluster, namespace, job) (up{job=~".*kvorum.*"} == 1)
          # or on (job) absent(up{job="NODES_JOB"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No node of {{ $labels.job }} answers
          description: For five minutes, all targets of {{ $labels.job }} have been down or missing.
          runbook_url: docs/operations/alerts.md#kvorumclusterunreachable
      - alert: KvorumNodeDown
        expr: up{job=~".*kvorum.*", job!~".*backup.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is down
          description: Prometheus has not reached {{ $labels.instance }} for two minutes.
          runbook_url: docs/operations/alerts.md#kvorumnodedown
      - alert: KvorumNodeMissing
        expr: |
          max by (cluster, namespace, job) (sum without (role) (kvorum_raft_members))
            >
          count by (cluster, namespace, job) (up{job=~".*kvorum.*", job!~".*backup.*"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Prometheus does not watch all {{ $value }} members of {{ $labels.job }}
          description: The cluster has {{ $value }} members, and Prometheus knows fewer targets. A member was never started again, or is missing in the scrape configuration.
          runbook_url: docs/operations/alerts.md#kvorumnodemissing
      - alert: KvorumNodeCutOff
        expr: |
          kvorum_has_leader == 0
            and on (cluster, namespace, job)
          max by (cluster, namespace, job) (kvorum_has_leader) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} does not reach the leader
          description: "{{ $labels.instance }} runs, but has not known a leader for two minutes, while other nodes have one."
          runbook_url: docs/operations/alerts.md#kvorumnodecutoff
      - alert: KvorumManyLeaderChanges
        expr: max by (cluster, namespace, job) (increase(kvorum_raft_leader_changes_total[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader of {{ $labels.job }} changes often
          description: The nodes have seen {{ $value | printf "%.0f" }} changes of the leader in 15 minutes. Each one stops writes for a moment.
          runbook_url: docs/operations/alerts.md#kvorummanyleaderchanges
      - alert: KvorumProposalsFailing
        expr: job:kvorum_raft_proposals_failed:ratio_rate5m > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the writes to {{ $labels.job }} fail"
          description: Commands of clients are not committed, or not in time.
          runbook_url: docs/operations/alerts.md#kvorumproposalsfailing
      - alert: KvorumAlarm
        expr: max by (cluster, namespace, job, type) (kvorum_alarms) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has the alarm {{ $labels.type }}: it rejects writes"
          description: The alarm {{ $labels.type }} holds on all nodes until its cause is gone.
          runbook_url: docs/operations/alerts.md#kvorumalarm
      - alert: KvorumImportUnfinished
        expr: max by (cluster, namespace, job) (kvorum_import_unfinished) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} rejects writes until its import from etcd is finished"
          description: An import from etcd began over 15 minutes ago. It is still following etcd, or was interrupted.
          runbook_url: docs/operations/alerts.md#kvorumimportunfinished

  - name: kvorum-node
    rules:
      - alert: KvorumNodeRestarts
        expr: resets(kvorum_uptime_seconds[1h]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} restarts again and again
          description: "{{ $labels.instance }} has restarted {{ $value }} times in an hour."
          runbook_url: docs/operations/alerts.md#kvorumnoderestarts
      - alert: KvorumDiskStalled
        expr: kvorum_disk_stalled == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} does not answer
          description: "{{ $labels.instance }} has been waiting for its disk for a minute. The cluster takes writes only while a majority has working disks."
          runbook_url: docs/operations/alerts.md#kvorumdiskstalled
      - alert: KvorumNodeUnhealthy
        # A share of the time, so that a node that recovers for a moment does not reset the alert.
        expr: avg_over_time(kvorum_healthy[5m]) < 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is not healthy
          description: For five minutes, {{ $labels.instance }} has mostly been full, slow, stalled, damaged or behind.
          runbook_url: docs/operations/alerts.md#kvorumnodeunhealthy
      - alert: KvorumFollowerBehind
        # It lacks what another node had two minutes ago. This needs no report of the node that is behind.
        expr: |
          kvorum_revision
            < on (cluster, namespace, job) group_left ()
          max by (cluster, namespace, job) (kvorum_revision offset 2m)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} stays behind
          description: For five minutes, {{ $labels.instance }} has lacked writes that are over two minutes old.
          runbook_url: docs/operations/alerts.md#kvorumfollowerbehind
      - alert: KvorumFsyncSlow
        expr: instance:kvorum_log_fsync_duration_seconds:p99_rate5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: One of a hundred syncs of the log takes {{ $value | humanizeDuration }} or longer. Every write waits for a sync.
          runbook_url: docs/operations/alerts.md#kvorumfsyncslow
      - alert: KvorumApplyBacklog
        expr: min_over_time(kvorum_apply_backlog_bytes[5m]) > 16 * 1024 * 1024
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} applies writes too slowly
          description: "{{ $value | humanize1024 }}B of committed entries wait to be applied on {{ $labels.instance }}. Its reads wait for them."
          runbook_url: docs/operations/alerts.md#kvorumapplybacklog
      - alert: KvorumWritesThrottled
        expr: |
          count_over_time(kvorum_storage_write_limit_bytes_per_second[15m])
            /
          count_over_time(kvorum_up[15m])
            > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} slows writes down
          description: For {{ $value | humanizePercentage }} of the last 15 minutes, flushes or compaction of {{ $labels.instance }} were behind.
          runbook_url: docs/operations/alerts.md#kvorumwritesthrottled
      - alert: KvorumTablesDamaged
        expr: kvorum_storage_damaged_tables > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} has damaged files
          description: "{{ $labels.instance }} has met damage in {{ $value }} of its tables, and could not repair it from other nodes for 15 minutes."
          runbook_url: docs/operations/alerts.md#kvorumtablesdamaged
      - alert: KvorumClockOffset
        expr: abs(kvorum_clock_offset_seconds) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The clocks of {{ $labels.instance }} differ by {{ $value | humanizeDuration }}
          description: The store clock differs from the wall clock, so {{ $labels.instance }} rejects reads and restores at a time.
          runbook_url: docs/operations/alerts.md#kvorumclockoffset

  - name: kvorum-disk
    rules:
      - alert: KvorumDiskNearlyFull
        # A node stops taking writes at about nine tenths of its disk. The second part is for disks that are full of other things.
        expr: |
          kvorum_disk_free_bytes / (kvorum_disk_free_bytes + kvorum_data_bytes) < 0.15
            or
          kvorum_disk_free_bytes < 256 * 1024 * 1024
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full
          description: When the free space is used up, {{ $labels.instance }} takes deletes only.
          runbook_url: docs/operations/alerts.md#kvorumdisknearlyfull
      - alert: KvorumDiskReserveInUse
        expr: kvorum_disk_reserve_in_use == 1
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is full
          description: "{{ $labels.instance }} uses the space that it keeps for a full disk, and takes deletes only."
          runbook_url: docs/operations/alerts.md#kvorumdiskreserveinuse

  - name: kvorum-queues
    rules:
      - alert: KvorumQueueStalled
        expr: max by (cluster, namespace, job, queue) (kvorum_queue_oldest_job_seconds unless kvorum_queue_paused == 1) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A job or scheduled run of the queue {{ $labels.queue }} in {{ $labels.job }} has waited for {{ $value | humanizeDuration }}
          description: The queue {{ $labels.queue }} has no workers, or too few for its jobs. Its schedules fire only while a worker asks for jobs.
          runbook_url: docs/operations/alerts.md#kvorumqueuestalled

  - name: kvorum-backup
    rules:
      - alert: KvorumBackupBehind
        expr: kvorum_backup_lag_seconds > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The backup of {{ $labels.job }} is {{ $value | humanizeDuration }} behind
          description: Writes of that time are lost if the whole cluster is lost now.
          runbook_url: docs/operations/alerts.md#kvorumbackupbehind
      - alert: KvorumBackupFailing
        # Without a lag: one that has not archived anything yet has none.
        expr: kvorum_backup_failing == 1 unless kvorum_backup_lag_seconds > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The backup of {{ $labels.job }} has a problem
          description: "`kvorum backup` on {{ $labels.instance }} has had a problem for ten minutes. Its log says which."
          runbook_url: docs/operations/alerts.md#kvorumbackupfailing
      - alert: KvorumBackupStopped
        # The second part and the last line work as in KvorumClusterUnreachable.
        expr: |
          max by (cluster, namespace, job) (kvorum_backup_active) == 0
            or
          (
            group by (cluster, namespace, job) (last_over_time(up{job=~".*kvorum.*", job=~".*backup.*"}[1d]))
              unless
            group by (cluster, namespace, job) (up{job=~".*kvorum.*"} == 1)
          )
          # or on (job) absent(up{job="BACKUP_JOB"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Nothing backs up {{ $labels.job }}
          description: No `kvorum backup` has been at work for five minutes.
          runbook_url: docs/operations/alerts.md#kvorumbackupstopped
      - alert: KvorumBackupDamaged
        # The second part is for damage that a new archiver finds before its first scrape.
        expr: |
          increase(kvorum_backup_damage_total[1h]) > 0
            or
          (kvorum_backup_damage_total > 0 unless last_over_time(kvorum_backup_damage_total[1d] offset 1h))
        labels:
          severity: warning
        annotations:
          summary: The backup of {{ $labels.job }} has lost an object
          description: In the last hour, the archiver on {{ $labels.instance }} found an object of the archive damaged or missing.
          runbook_url: docs/operations/alerts.md#kvorumbackupdamaged
      - alert: KvorumBackupGap
        # A gap stays until retention removes it, so only a new one alerts.
        expr: |
          max by (cluster, namespace, job) (kvorum_backup_gaps) > 0
            unless
          max by (cluster, namespace, job) (kvorum_backup_gaps)
            <= max by (cluster, namespace, job) (max_over_time(kvorum_backup_gaps[1h] offset 1h))
        labels:
          severity: warning
        annotations:
          summary: The backup of {{ $labels.job }} has a new gap
          description: The moments within the gap cannot be restored. `kvorum backup status` lists them.
          runbook_url: docs/operations/alerts.md#kvorumbackupgap

  - name: kvorum-security
    rules:
      - alert: KvorumCertificateExpiring
        expr: kvorum_certificate_expiry_time_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: The certificate of {{ $labels.instance }} for {{ $labels.use }} expires in {{ $value | humanizeDuration }}
          description: When it has expired, {{ $labels.use }} no longer connect to {{ $labels.instance }}.
          runbook_url: docs/operations/alerts.md#kvorumcertificateexpiring
      - alert: KvorumAuditLogFailing
        expr: kvorum_audit_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} cannot write its audit log
          description: Calls are rejected or missing in the audit log, as `audit` in the settings says.
          runbook_url: docs/operations/alerts.md#kvorumauditlogfailing
