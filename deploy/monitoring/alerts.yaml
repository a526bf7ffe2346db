# Alerts for Prometheus. Add this file to its rule_files. Give each cluster a job of its own.
# The runbook annotation of each alert is a path in Pier's source repository.
groups:
  - name: pier
    rules:
      - alert: PierNodeDown
        expr: up == 0 and on (job, instance) last_over_time(pier_build_info[30d])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          remedy: Start the node. If it is lost, run `pier cluster remove NODE` and add a new one.
          runbook: docs/runbooks/node-down.md#symptoms

      # A pod that is deleted or pending has no series `up`, so PierNodeDown misses it. The remaining nodes report such a
      # pod, unless there are none.
      - alert: PierTargetsGone
        expr: group by (job) (last_over_time(pier_build_info[7d])) unless on (job) up
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no node of the cluster any more.
          remedy: Find out why the pods or the scrape targets are gone. If you have retired the cluster, silence this alert.
          runbook: docs/runbooks/node-down.md#symptoms

      - alert: PierNoLeader
        expr: max by (job) (pier_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so pushes fail and tags may be old.
          remedy: Start the nodes that are down. If half of them are lost, run `pier cluster recover --dry-run`.
          runbook: docs/runbooks/lost-quorum.md#symptoms

      - alert: PierCannotLoseNode
        expr: max by (job) (pier_tolerated_node_failures{operation="push"}) <= 0 and max by (job) (pier_cluster_voters) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Pushes stop if one more node fails.
          remedy: Run `pier cluster status`, and start or replace the nodes that are down.
          runbook: docs/runbooks/node-down.md#symptoms

      - alert: PierLayersUnavailable
        expr: max by (job) (pier_tolerated_node_failures{operation="pull"}) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some layers may have no replica on the nodes that answer, so pulls may fail.
          remedy: Start the nodes that are down. `pier doctor` names the images that have lost a layer.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      - alert: PierUnderReplicated
        expr: max by (job) (pier_cluster_under_replicated + pier_cluster_replicas_unknown) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Some layers have too few confirmed replicas, or have all of them in one zone.
          remedy: Stop no more nodes. `pier cluster status` shows which nodes are down, full or still copying.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      # With --replicas, a small disk may be full while others keep its share. PierUnderReplicated fires if that is unsafe.
      - alert: PierDiskFillsUp
        expr: predict_linear(pier_disk_free_bytes[6h], 86400) < pier_disk_reserve_bytes unless pier_blobs_displaced > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day."
          remedy: Find the largest repositories with `pier storage du`, delete images and run `pier storage gc --now`, or enlarge the disk.
          runbook: docs/runbooks/full-disk.md#symptoms

      - alert: PierErrors
        expr: >-
          sum by (job, instance) (rate(pier_http_requests_total{status=~"5..", route!="readyz"}[5m]))
          / sum by (job, instance) (rate(pier_http_requests_total{route!~"healthz|readyz|metrics"}[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail."
          remedy: Run `pier doctor`, and read the node's log.
          runbook: docs/runbooks/server-errors.md#symptoms

      - alert: PierReplicationLags
        expr: pier_replication_lag_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lacked a layer for more than 15 minutes."
          remedy: Run `pier cluster status`. If the copying makes no progress, run `pier doctor`.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      - alert: PierWebhookLags
        expr: max by (job, webhook) (pier_webhook_lag_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: "Events have waited for the webhook {{ $labels.webhook }} for more than 15 minutes."
          remedy: Run `pier webhook ls` to see the error, and repair the receiver. The events are kept meanwhile.
          runbook: docs/runbooks/failed-webhooks.md#symptoms

      # PierReplicationLags covers the check replication, which also fails while a new node makes its first copies.
      - alert: PierDoctorProblem
        expr: max by (job, node, check) (pier_doctor_findings{level="problem", check!="replication"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The check {{ $labels.check }} has found a problem on {{ $labels.node }}."
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      - alert: PierDoctorWarning
        expr: max by (job, node, check) (pier_doctor_findings{level="warning", check!~"backup|certificate|client-ca|expiry|scans"}) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The check {{ $labels.check }} has a warning for {{ $labels.node }}."
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      - alert: PierCertificateExpires
        expr: max by (job, node) (pier_doctor_findings{level="warning", check=~"certificate|client-ca"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.node }} expires soon."
          remedy: Run `pier doctor` to see which, and replace its file. No restart is needed.
          runbook: docs/runbooks/expiry.md#symptoms

      - alert: PierCredentialsExpire
        expr: max by (job) (pier_doctor_findings{level="warning", check="expiry"}) > 0
        labels: {severity: warning}
        annotations:
          summary: A robot, a personal token or the CA of a provider expires within two weeks, or has expired.
          remedy: Run `pier doctor` to see which. `pier robot extend` renews a robot, and `pier auth token add` makes a new token.
          runbook: docs/runbooks/expiry.md#symptoms

      # Only the leader reports this finding. The range keeps a change of leader from starting the day again.
      - alert: PierBackupMissing
        expr: max by (job) (max_over_time(pier_doctor_findings{level="warning", check="backup"}[15m])) > 0 unless on (job) max_over_time(pier_backup_last_success_timestamp_seconds[15m])
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: The registry has accounts and images, but has never been backed up.
          remedy: Schedule `pier backup create`, or see why its timer or job fails.
          runbook: docs/runbooks/failed-backups.md#symptoms

      - alert: PierBackupOld
        expr: time() - max by (job) (pier_backup_last_success_timestamp_seconds) > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: The last complete backup is more than two days old.
          remedy: Run `pier backup create`, and see why its timer or job fails.
          runbook: docs/runbooks/failed-backups.md#symptoms

      - alert: PierBucketFailing
        expr: pier_bucket_healthy == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't use the bucket."
          remedy: Run `pier storage bucket show` to see the error. New layers stay on the disks meanwhile.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketPaused
        expr: max by (job) (pier_bucket_paused) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The bucket is paused, so it gets no layers or snapshots.
          remedy: Make sure that no other cluster uses it, and run `pier storage bucket resume`.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketUploadsOld
        expr: time() - pier_bucket_oldest_upload_timestamp_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A layer on {{ $labels.instance }} has waited for its upload for an hour."
          remedy: Run `pier storage bucket show`, and check `--replication-rate`.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketSnapshotOld
        expr: max by (job) ((time() - pier_bucket_snapshot_timestamp_seconds) * pier_bucket_snapshot_outdated) > 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The newest snapshot in the bucket is over an hour old, and lacks changes.
          remedy: Run `pier storage bucket sync` to see what holds it up.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketObjectsSuspect
        expr: max by (job) (pier_bucket_suspect_objects) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: Objects in the bucket are missing or damaged, and have not been replaced.
          remedy: Run `pier doctor`, and push the affected images again.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierScansStopped
        expr: time() - max by (job) (pier_scan_last_success_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No image has been scanned successfully for two days.
          remedy: Check that `pier scan run` is still running, and read its log.
          runbook: docs/runbooks/failed-scans.md#symptoms

      - alert: PierScansFail
        expr: min by (job) (pier_scan_failed_images) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: The last scan of some images has failed.
          remedy: Read the errors on the Security page, or in the log of `pier scan run`.
          runbook: docs/runbooks/failed-scans.md#symptoms

      - alert: PierDamagedBlobs
        expr: increase(pier_blobs_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged files, so its disk may be failing."
          remedy: Run `pier storage scrub --now`, and check the disk. Pier replaces the files from other nodes.
          runbook: docs/runbooks/failing-disk.md#symptoms

      - alert: PierStateDamaged
        expr: pier_state_damaged == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} is damaged, has halted or differs from other nodes."
          remedy: Run `pier doctor` on the node. Start all voting nodes, because a repair may need them.
          runbook: docs/runbooks/damaged-state.md#symptoms

      - alert: PierStateNotCompared
        expr: time() - pier_state_last_agreement_timestamp_seconds > 300
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No majority has confirmed the state of {{ $labels.instance }} for half an hour."
          remedy: Run `pier cluster status` on the node, to see whether it lags behind or can't reach the voters.
          runbook: docs/runbooks/damaged-state.md#symptoms
