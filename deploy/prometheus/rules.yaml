# Alerts for Kvorum, and the recording rules that they share. docs/operations/monitoring.md explains how to install them.
#
# The name of the nodes' scrape job has to contain "kvorum", that of `kvorum backup` "kvorum" and "backup".
# The labels `cluster`, `namespace` and `job` together name a cluster, whatever other labels its targets have.
# Alerts about a whole cluster carry only these three labels of its targets.
# `remedy` has an alert's first steps, and `runbook_url` leads to the part of the manual that treats its cause.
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
          remedy: Run `kvorum status` and start the nodes that are down. If a majority runs, check the network between the peers, and their logs for rejected certificates. If a majority is lost for good, recover from a survivor.
          runbook_url: docs/operations/troubleshooting.md#no-leader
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
          remedy: Run `kvorum status` or `kubectl get pods`, and start the nodes. If they run, check the scrape configuration, its certificates and the network policy. If you removed the job on purpose, silence the alert. It fires for a day, and indefinitely with the chart's service monitor.
          runbook_url: docs/operations/troubleshooting.md#a-node-is-down
      - alert: KvorumNodeDown
        expr: up{job=~".*kvorum.*", job!~".*backup.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is down
          description: Prometheus has not reached {{ $labels.instance }} for two minutes.
          remedy: Read the node's log and restart it. Replace the member if its disk is lost or damaged. If `kvorum status` reaches it, check the connection from Prometheus.
          runbook_url: docs/operations/troubleshooting.md#a-node-is-down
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
          remedy: Start the missing member, or run `kvorum member remove ID`. If it runs, add it to the scrape configuration.
          runbook_url: docs/operations/troubleshooting.md#a-node-is-down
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
          remedy: Check the network between this node and its peers, and its log for rejected certificates.
          runbook_url: docs/operations/troubleshooting.md#no-leader
      - alert: KvorumManyLeaderChanges
        expr: max by (cluster, namespace, job) (increase(kvorum_raft_leader_changes_total[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader of {{ $labels.job }} changes often
          description: The nodes have seen {{ $value | printf "%.0f" }} changes of the leader in 15 minutes. Each one stops writes for a moment.
          remedy: Look for slow log syncs or long round trips on the Raft dashboard, and for event loop delay, a sign of CPU shortage, on the Capacity dashboard.
          runbook_url: docs/operations/troubleshooting.md#no-leader
      - alert: KvorumProposalsFailing
        expr: job:kvorum_raft_proposals_failed:ratio_rate5m > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the writes to {{ $labels.job }} fail"
          description: Commands of clients are not committed, or not in time.
          remedy: Check for a missing or changing leader first, then look up the error codes on the Clients dashboard. A failed write may have been applied, so clients must retry safely.
          runbook_url: docs/operations/troubleshooting.md#no-leader
      - alert: KvorumAlarm
        expr: max by (cluster, namespace, job, type) (kvorum_alarms) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has the alarm {{ $labels.type }}: it rejects writes"
          description: The alarm {{ $labels.type }} holds on all nodes until its cause is gone.
          remedy: For nospace, free disk space on a majority of the voters, and the alarm clears. For corrupt, run `kvorum hash`, replace the nodes that differ one at a time, then run `kvorum alarm clear`.
          runbook_url: docs/operations/maintenance.md
      - alert: KvorumImportUnfinished
        expr: max by (cluster, namespace, job) (kvorum_import_unfinished) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} rejects writes until its import from etcd is finished"
          description: An import from etcd began over 15 minutes ago. It is still following etcd, or was interrupted.
          remedy: If `kvorum import --follow` still runs, finish the move. If it was interrupted, run the same command again. If etcd is gone, run `kvorum import --finish` to keep what has arrived.
          runbook_url: docs/operations/coming_from_etcd.md

  - name: kvorum-node
    rules:
      - alert: KvorumNodeRestarts
        expr: resets(kvorum_uptime_seconds[1h]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} restarts again and again
          description: "{{ $labels.instance }} has restarted {{ $value }} times in an hour."
          remedy: Read the end of the node's log. If it ends abruptly, look for an out-of-memory kill (dmesg, OOMKilled) and check the memory limit.
          runbook_url: docs/operations/troubleshooting.md#a-node-is-down
      - alert: KvorumDiskStalled
        expr: kvorum_disk_stalled == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} does not answer
          description: "{{ $labels.instance }} has been waiting for its disk for a minute. The cluster takes writes only while a majority has working disks."
          remedy: Check the volume and the kernel's log; the node recovers once the disk answers. If all nodes stall, check their shared storage or lower the load. If the disk is lost, replace the member, because no spare takes over while the node runs.
          runbook_url: docs/operations/troubleshooting.md#a-slow-node
      - alert: KvorumNodeUnhealthy
        # A share of the time, so that a node that recovers for a moment does not reset the alert.
        expr: avg_over_time(kvorum_healthy[5m]) < 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is not healthy
          description: For five minutes, {{ $labels.instance }} has mostly been full, slow, stalled, damaged or behind.
          remedy: Run `kvorum status`, and remove the cause that the node's health names.
          runbook_url: docs/operations/monitoring.md#health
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
          remedy: If `kvorum status` shows a health other than BEHIND, remove that cause first. Check the node's disk and its link to the leader. After long downtime, a large snapshot may take this long.
          runbook_url: docs/operations/troubleshooting.md#a-slow-node
      - alert: KvorumFsyncSlow
        expr: instance:kvorum_log_fsync_duration_seconds:p99_rate5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: One of a hundred syncs of the log takes {{ $value | humanizeDuration }} or longer. Every write waits for a sync.
          remedy: Move other workloads off the disk, or choose a volume with more IOPS. An SSD syncs in under 10 ms.
          runbook_url: docs/operations/troubleshooting.md#a-slow-node
      - alert: KvorumApplyBacklog
        expr: min_over_time(kvorum_apply_backlog_bytes[5m]) > 16 * 1024 * 1024
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} applies writes too slowly
          description: "{{ $value | humanize1024 }}B of committed entries wait to be applied on {{ $labels.instance }}. Its reads wait for them."
          remedy: Compare the node's CPU and disk with the others on the Capacity dashboard. After long downtime, a backlog is normal for a few minutes.
          runbook_url: docs/operations/troubleshooting.md#a-slow-node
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
          remedy: Let a bulk load finish. Under normal load the disk is too slow; see the Storage dashboard. Raise `storage.compactionRateBytes` if it is set.
          runbook_url: docs/operations/troubleshooting.md#a-slow-node
      - alert: KvorumTablesDamaged
        expr: kvorum_storage_damaged_tables > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} has damaged files
          description: "{{ $labels.instance }} has met damage in {{ $value }} of its tables, and could not repair it from other nodes for 15 minutes."
          remedy: Check that the node reaches its peers, and whether `kvorum status` says that it lacks space for a snapshot. Salvage or restore a single node. If damage recurs, check the disk and replace the member.
          runbook_url: docs/operations/troubleshooting.md#damaged-files
      - alert: KvorumClockOffset
        expr: abs(kvorum_clock_offset_seconds) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The clocks of {{ $labels.instance }} differ by {{ $value | humanizeDuration }}
          description: The store clock differs from the wall clock, so {{ $labels.instance }} rejects reads and restores at a time.
          remedy: Check time synchronization on this machine, or on the leader if several nodes alert. If all clocks are correct, use revisions instead of times until the store clock converges.
          runbook_url: docs/operations/maintenance.md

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
          remedy: Enlarge the disk, remove other programs' files, or delete keys and run `kvorum reclaim`, which drops all history.
          runbook_url: docs/operations/troubleshooting.md#a-full-disk
      - alert: KvorumDiskReserveInUse
        expr: kvorum_disk_reserve_in_use == 1
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is full
          description: "{{ $labels.instance }} uses the space that it keeps for a full disk, and takes deletes only."
          remedy: Enlarge the disk, remove other programs' files, or delete keys. Writes resume without a restart.
          runbook_url: docs/operations/troubleshooting.md#a-full-disk

  - name: kvorum-queues
    rules:
      - alert: KvorumQueueStalled
        expr: max by (cluster, namespace, job, queue, view) (kvorum_queue_oldest_job_seconds unless kvorum_queue_paused == 1) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A job or scheduled run of {{ with $labels.queue }}the queue {{ . }}{{ else }}a queue{{ end }} in {{ $labels.job }} has waited for {{ $value | humanizeDuration }}
          description: The queue has no workers, or too few for its jobs. Its schedules fire only while a worker asks for jobs.
          remedy: Run `kvorum queue list`. If no job is active, start the workers or read their errors; `kvorum queue schedules NAME` shows overdue schedules. Otherwise add workers or concurrency, look for a limit with `kvorum queue rules NAME`, and set `timeoutMs` if handlers hang. Raise the threshold if jobs of a low priority are meant to wait.
          runbook_url: docs/operations/troubleshooting.md#queues

  - name: kvorum-logs
    rules:
      - alert: KvorumLogConsumerStalled
        expr: max by (cluster, namespace, job, view, log, consumer) (kvorum_log_consumer_stalled_seconds) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.log }}The consumer {{ $labels.consumer }} of the log {{ . }}{{ else }}A consumer of a log{{ end }} in {{ $labels.job }} has handled no entry for {{ $value | humanizeDuration }}"
          description: Entries wait for the consumer, which does not run, or whose handler hangs or throws. It misses those that end meanwhile.
          remedy: Run `kvorum log list` and `kvorum log consumers NAME`. Start the consumer or read its errors, and raise the retention with `kvorum log retention NAME --keep DURATION` until it has caught up.
          runbook_url: docs/operations/troubleshooting.md#consumers-of-logs
      - alert: KvorumLogConsumerBehind
        expr: max by (cluster, namespace, job, view, log, consumer) (kvorum_log_consumer_lag_entries) > 10000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.log }}The consumer {{ $labels.consumer }} of the log {{ . }}{{ else }}A consumer of a log{{ end }} in {{ $labels.job }} is {{ $value | humanize }} entries behind"
          description: The consumer is slower than the log's appends. It misses the entries that end before it reaches them.
          remedy: Run `kvorum log list` and `kvorum log consumers NAME`. Speed up the handler, and raise the retention with `kvorum log retention NAME --keep DURATION` until it has caught up. Raise the threshold if this lag is usual.
          runbook_url: docs/operations/troubleshooting.md#consumers-of-logs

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
          remedy: Read the archiver's log, and check the address, credentials and free space of its destination.
          runbook_url: docs/operations/backup_and_restore.md#checking-the-backup
      - alert: KvorumBackupFailing
        # Without a lag: one that has not archived anything yet has none.
        expr: kvorum_backup_failing == 1 unless kvorum_backup_lag_seconds > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The backup of {{ $labels.job }} has a problem
          description: "`kvorum backup` on {{ $labels.instance }} has had a problem for ten minutes. Its log says which."
          remedy: Read the archiver's log, and check the address, credentials and free space of its destination.
          runbook_url: docs/operations/backup_and_restore.md#checking-the-backup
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
          remedy: Restart `kvorum backup start`, with `--metrics-listen`. A missing scrape target counts as stopped, so silence the alert if you removed the job on purpose.
          runbook_url: docs/operations/backup_and_restore.md#continuous-backup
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
          remedy: Run `kvorum backup verify` to see what is affected. Look for a failing disk, a lifecycle rule or another program that deletes objects.
          runbook_url: docs/operations/backup_and_restore.md#gaps-and-damage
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
          remedy: If the archiver or its destination was down too long, raise `backup.retainLogBytes` or run a second archiver. Otherwise run `kvorum backup verify` to find lost objects.
          runbook_url: docs/operations/backup_and_restore.md#gaps-and-damage

  - name: kvorum-security
    rules:
      - alert: KvorumCertificateExpiring
        expr: kvorum_certificate_expiry_time_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: The certificate of {{ $labels.instance }} for {{ $labels.use }} expires in {{ $value | humanizeDuration }}
          description: When it has expired, {{ $labels.use }} no longer connect to {{ $labels.instance }}.
          remedy: Replace the certificate, CA certificate or revocation list that the node's log names once a day. No restart is needed. Lower the threshold if your certificates last less than two weeks.
          runbook_url: docs/operations/troubleshooting.md#tls-and-authentication
      - alert: KvorumAuditLogFailing
        expr: kvorum_audit_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} cannot write its audit log
          description: Calls are rejected or missing in the audit log, as `audit` in the settings says.
          remedy: Check the free space and permissions of `audit.directory`. Until then, calls fail if `audit.required` is set, and go unrecorded otherwise.
          runbook_url: docs/operations/troubleshooting.md#tls-and-authentication
