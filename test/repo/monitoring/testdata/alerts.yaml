# Tests for `promtool test rules`. In each, the alert fires for the job bad, and not for the job good.
rule_files: [../../../../deploy/monitoring/alerts.yaml]
evaluation_interval: 30s
tests:
  - interval: 1m
    input_series:
      - {series: 'pier_cluster_replicas{job="bad", instance="a"}', values: '3x20'}
      - {series: 'pier_cluster_replicas{job="good", instance="b"}', values: '3x20'}
      - {series: 'pier_tolerated_node_failures{job="bad", instance="a", operation="push"}', values: '-1x5'}
      - {series: 'pier_tolerated_node_failures{job="bad", instance="not-joined", operation="push"}', values: '0x5'}
      - {series: 'pier_tolerated_node_failures{job="good", instance="b", operation="push"}', values: '0x5'}
    alert_rule_test:
      - alertname: PierPushesFail
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: Pushes fail, because too many nodes are down, full or unable to write.
              remedy: Run `pier doctor`, which prints the cause and its remedy.
              runbook: docs/runbooks/troubleshooting.md#run-pier-doctor
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_critical_findings{job="bad", node="n1", check="certificate"}', values: '1x5'}
      - {series: 'pier_doctor_critical_findings{job="good", node="n1", check="quorum"}', values: '1x5'}
    alert_rule_test:
      - alertname: PierDoctorCritical
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: bad, node: n1, check: certificate, severity: critical}
            exp_annotations:
              summary: The check certificate on n1 has found that pushes or pulls fail, or that data is lost.
              remedy: Run `pier doctor`, which prints the cause and its remedy.
              runbook: docs/runbooks/troubleshooting.md#run-pier-doctor
  - interval: 30s
    input_series:
      - {series: 'pier_registry_requests_total{job="bad", instance="a", result="served"}', values: '0+1x6'}
      - {series: 'pier_registry_requests_total{job="bad", instance="a", result="failed"}', values: '0 5 5 10 10 15 15'}
      - {series: 'pier_registry_requests_total{job="good", instance="a", result="served"}', values: '0+1x6'}
      - {series: 'pier_registry_requests_total{job="good", instance="a", result="failed"}', values: '0 0 0 45 90 90 90'}
    alert_rule_test:
      - alertname: PierRequestsFail
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: Most requests of pushes and pulls fail.
              remedy: Run `pier doctor`, and read the nodes' logs.
              runbook: docs/runbooks/server-errors.md#symptoms
  # An alert stays while its node is down, and clears once that node returns without the problem.
  - interval: 1m
    input_series:
      - {series: 'pier_raft_has_leader{job="bad", instance="b"}', values: '1x30'}
      - {series: 'pier_build_info{job="bad", instance="a", node="n1"}', values: '1x10'}
      - {series: 'up{job="bad", instance="a"}', values: '1x10 0x20'}
      - {series: 'pier_state_damaged{job="bad", instance="a"}', values: '1x10 stale'}
      - {series: 'pier_raft_has_leader{job="good", instance="b"}', values: '1x30'}
      - {series: 'pier_build_info{job="good", instance="a", node="n1"}', values: '1x10'}
      - {series: 'up{job="good", instance="a"}', values: '1x10 0x5 1x15'}
      - {series: 'pier_state_damaged{job="good", instance="a"}', values: '1x10 stale _x5 0x15'}
    alert_rule_test:
      - alertname: PierStateDamaged
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: The state of a is damaged, has halted or differs from other nodes.
              remedy: Run `pier doctor` on the node. Start all voting nodes, because a repair may need them.
              runbook: docs/runbooks/damaged-state.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_build_info{job="bad", instance="a", node="n1"}', values: '1x70'}
      - {series: 'pier_disk_free_bytes{job="bad", instance="a"}', values: '501x70'}
      - {series: 'pier_disk_reserve_bytes{job="bad", instance="a"}', values: '500x70'}
      - {series: 'pier_doctor_findings{job="bad", instance="a", node="n1", check="disk", level="problem"}', values: '1x70'}
      - {series: 'pier_build_info{job="good", instance="a", node="n1"}', values: '1x70'}
      - {series: 'pier_disk_free_bytes{job="good", instance="a"}', values: '501x70'}
      - {series: 'pier_disk_reserve_bytes{job="good", instance="a"}', values: '500x70'}
      - {series: 'pier_doctor_findings{job="good", instance="a", node="n2", check="disk", level="problem"}', values: '1x70'}
    alert_rule_test:
      - alertname: PierDiskFillsUp
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: The disk of a is full, or will be within a day.
              remedy: Find the largest repositories with `pier storage du`, delete images and run `pier storage gc --now`, or enlarge the disk. Add `--untagged` to remove replaced images too.
              runbook: docs/runbooks/full-disk.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'up{job="bad", instance="a"}', values: '1 1 0x10'}
      - {series: 'up{job="good", instance="b"}', values: '1x12'}
      - {series: 'pier_build_info{job="bad", instance="a"}', values: '1 1'}
      - {series: 'pier_build_info{job="good", instance="b"}', values: '1x12'}
      - {series: 'up{job="other", instance="c"}', values: '0x12'}
    alert_rule_test:
      - alertname: PierNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "a does not answer."
              remedy: Start the node. If it is lost, run `pier cluster remove NODE` and add a new one.
              runbook: docs/runbooks/node-down.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_raft_has_leader{job="bad", instance="a"}', values: '0x10'}
      - {series: 'pier_raft_has_leader{job="good", instance="b"}', values: '0x10'}
      - {series: 'pier_raft_has_leader{job="good", instance="c"}', values: '1x10'}
    alert_rule_test:
      - alertname: PierNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: The cluster has no leader, so pushes and pulls fail.
              remedy: >-
                Start the nodes that are down. To serve pulls meanwhile, run `pier cluster serve-stale` on a node that is up.
                If half of the nodes are lost, run `pier cluster recover --dry-run`.
              runbook: docs/runbooks/lost-quorum.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_tolerated_node_failures{job="bad", instance="a", operation="push"}', values: '0x20'}
      - {series: 'pier_tolerated_node_failures{job="good", instance="b", operation="push"}', values: '0x20'}
      - {series: 'pier_cluster_voters{job="bad", instance="a"}', values: '3x20'}
      - {series: 'pier_cluster_voters{job="good", instance="b"}', values: '1x20'}
    alert_rule_test:
      - alertname: PierCannotLoseNode
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: The cluster has no node to spare for pushes.
              remedy: Run `pier cluster status`, and start or replace the nodes that are down.
              runbook: docs/runbooks/node-down.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_disk_free_bytes{job="bad", instance="a"}', values: '10000-10x70'}
      - {series: 'pier_disk_free_bytes{job="good", instance="b"}', values: '10000-1x70'}
      - {series: 'pier_disk_reserve_bytes{job="bad", instance="a"}', values: '500x70'}
      - {series: 'pier_disk_reserve_bytes{job="good", instance="b"}', values: '500x70'}
    alert_rule_test:
      - alertname: PierDiskFillsUp
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "The disk of a is full, or will be within a day."
              remedy: Find the largest repositories with `pier storage du`, delete images and run `pier storage gc --now`, or enlarge the disk. Add `--untagged` to remove replaced images too.
              runbook: docs/runbooks/full-disk.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_registry_requests_total{job="bad", instance="a", result="failed"}', values: '0+10x20'}
      - {series: 'pier_registry_requests_total{job="good", instance="b", result="failed"}', values: '0+1x20'}
      - {series: 'pier_registry_requests_total{job="bad", instance="a", result="served"}', values: '0+100x20'}
      - {series: 'pier_registry_requests_total{job="good", instance="b", result="served"}', values: '0+100x20'}
    alert_rule_test:
      - alertname: PierErrors
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: critical}
            exp_annotations:
              summary: "More than 5 % of the requests to a fail."
              remedy: Run `pier doctor`, and read the node's log.
              runbook: docs/runbooks/server-errors.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_replication_lag_seconds{job="bad", instance="a"}', values: '901x5'}
      - {series: 'pier_replication_lag_seconds{job="good", instance="b"}', values: '60x5'}
    alert_rule_test:
      - alertname: PierReplicationLags
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "a has lacked a layer for more than 15 minutes."
              remedy: Run `pier cluster status`. If the copying makes no progress, run `pier doctor`.
              runbook: docs/runbooks/missing-replicas.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_webhook_lag_seconds{job="bad", instance="a", webhook="argo"}', values: '901x5'}
      - {series: 'pier_webhook_lag_seconds{job="good", instance="b", webhook="argo"}', values: '60x5'}
    alert_rule_test:
      - alertname: PierWebhookLags
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, webhook: argo, severity: warning}
            exp_annotations:
              summary: "Events have waited for the webhook argo for more than 15 minutes."
              remedy: Run `pier webhook ls` to see the error, and repair the receiver. The events are kept meanwhile.
              runbook: docs/runbooks/failed-webhooks.md#symptoms
  # The bad commands are stuck, gone, and restarting without ever catching up. The good one has just restarted.
  - interval: 1m
    input_series:
      - {series: 'pier_export_current_timestamp_seconds{job="bad", instance="stuck", destination="d"}', values: '60x40'}
      - {series: 'pier_export_current_timestamp_seconds{job="bad", instance="gone", destination="d"}', values: '0+60x3 stale'}
      - {series: 'pier_export_current_timestamp_seconds{job="bad", instance="restarting", destination="d"}', values: '0+60x3 0x36'}
      - {series: 'pier_export_current_timestamp_seconds{job="good", instance="b", destination="d"}', values: '0+60x20 0x19'}
    alert_rule_test:
      - alertname: PierExportBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: bad, instance: stuck, destination: d, severity: warning}
            exp_annotations: &export
              summary: "The registry d may lack changes that are more than 15 minutes old."
              remedy: Read the output of `pier export --follow`, or start that command. It catches up by itself once the cause is gone.
              runbook: docs/runbooks/failed-replication.md#symptoms
          - exp_labels: {job: bad, instance: gone, destination: d, severity: warning}
            exp_annotations: *export
          - exp_labels: {job: bad, instance: restarting, destination: d, severity: warning}
            exp_annotations: *export
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_findings{job="bad", node="n1", check="disk", level="problem"}', values: '1x70'}
      - {series: 'pier_doctor_findings{job="good", node="n1", check="disk", level="ok"}', values: '1x70'}
      - {series: 'pier_doctor_findings{job="good", node="n1", check="replication", level="problem"}', values: '1x70'}
    alert_rule_test:
      - alertname: PierDoctorProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: bad, node: n1, check: disk, severity: warning}
            exp_annotations:
              summary: "The check disk has found a problem on n1."
              remedy: Run `pier doctor`, which prints the cause and its remedy.
              runbook: docs/runbooks/troubleshooting.md#run-pier-doctor
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_findings{job="bad", node="n1", check="clock", level="warning"}', values: '1x70'}
      - {series: 'pier_doctor_findings{job="good", node="n1", check="expiry", level="warning"}', values: '1x70'}
    alert_rule_test:
      - alertname: PierDoctorWarning
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: bad, node: n1, check: clock, severity: info}
            exp_annotations:
              summary: "The check clock does not pass on n1."
              remedy: Run `pier doctor`, which prints the cause and its remedy.
              runbook: docs/runbooks/troubleshooting.md#run-pier-doctor
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_findings{job="bad", node="n1", check="certificate", level="warning"}', values: '1x70'}
      - {series: 'pier_doctor_findings{job="good", node="n1", check="certificate", level="ok"}', values: '1x70'}
    alert_rule_test:
      - alertname: PierCertificateExpires
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: bad, node: n1, severity: warning}
            exp_annotations:
              summary: "A certificate of n1 expires soon, has expired, or can't be replaced."
              remedy: Run `pier doctor` to see which, and replace its file. No restart is needed.
              runbook: docs/runbooks/expiry.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_findings{job="bad", node="n1", check="expiry", level="warning"}', values: '1x5'}
      - {series: 'pier_doctor_findings{job="good", node="n1", check="clock", level="warning"}', values: '1x5'}
    alert_rule_test:
      - alertname: PierCredentialsExpire
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: A robot, a personal token or the CA of a provider expires within two weeks, or has expired.
              remedy: Run `pier doctor` to see which. `pier robot extend` renews a robot, and `pier auth token add` makes a new token.
              runbook: docs/runbooks/expiry.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_doctor_findings{job="bad", node="a", check="backup", level="warning"}', values: '1x600 stale'}
      - {series: 'pier_doctor_findings{job="bad", node="b", check="backup", level="warning"}', values: '_x605 1x900'}
      - {series: 'pier_doctor_findings{job="new", node="a", check="backup", level="warning"}', values: '_x605 1x900'}
      - {series: 'pier_doctor_findings{job="old", node="a", check="backup", level="warning"}', values: '1x1500'}
      - {series: 'pier_backup_last_success_timestamp_seconds{job="old", instance="a"}', values: '-864000x1500'}
    alert_rule_test:
      - alertname: PierBackupMissing
        eval_time: 1445m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: The registry has accounts and images, but has never been backed up.
              remedy: Schedule `pier backup create` to another disk than the data's, or see why its timer or job fails.
              runbook: docs/runbooks/failed-backups.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_backup_last_success_timestamp_seconds{job="bad", instance="a"}', values: '-172800x5'}
      - {series: 'pier_backup_last_success_timestamp_seconds{job="good", instance="b"}', values: '-86400x5'}
    alert_rule_test:
      - alertname: PierBackupOld
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: The last complete backup is more than two days old.
              remedy: Run `pier backup create` to another disk than the data's, and see why its timer or job fails.
              runbook: docs/runbooks/failed-backups.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_scan_last_success_timestamp_seconds{job="bad", instance="a"}', values: '-180000x70'}
      - {series: 'pier_scan_last_success_timestamp_seconds{job="good", instance="b"}', values: '-86400x70'}
    alert_rule_test:
      - alertname: PierScansStopped
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: No image has been scanned successfully for two days.
              remedy: Check that `pier scan run` is still running, and read its log.
              runbook: docs/runbooks/failed-scans.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_scan_failed_images{job="bad", instance="a"}', values: '2x70'}
      - {series: 'pier_scan_failed_images{job="good", instance="b"}', values: '1x10 0x60'}
    alert_rule_test:
      - alertname: PierScansFail
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: bad, severity: info}
            exp_annotations:
              summary: The last scan of some images has failed.
              remedy: Read the errors on the Security page, or in the log of `pier scan run`.
              runbook: docs/runbooks/failed-scans.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_scan_critical_images_in_use{job="bad", instance="a"}', values: '0 2 2 0 0 2x10'}
      - {series: 'pier_scan_critical_images_in_use{job="good", instance="b"}', values: '0x15'}
      - {series: 'pier_scan_vulnerable_images{job="good", instance="b", severity="critical"}', values: '7x15'}
    alert_rule_test:
      - alertname: PierCriticalFindingsInUse
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: Images that are in use have critical vulnerabilities.
              remedy: List them with `pier scan find --severity critical --in-use`, and deploy fixed images.
              runbook: docs/runbooks/vulnerable-images.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_blobs_damaged_total{job="bad", instance="a"}', values: '0 0 1x5'}
      - {series: 'pier_blobs_damaged_total{job="good", instance="b"}', values: '3x7'}
    alert_rule_test:
      - alertname: PierDamagedBlobs
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "a has found damaged files, so its disk may be failing."
              remedy: Run `pier storage scrub --now`, and check the disk. Pier replaces the files from other nodes.
              runbook: docs/runbooks/failing-disk.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_tolerated_node_failures{job="bad", instance="a", operation="stale-pull"}', values: '-1x20'}
      - {series: 'pier_tolerated_node_failures{job="good", instance="b", operation="stale-pull"}', values: '0x20'}
      - {series: 'pier_cluster_replicas{job="bad", instance="a"}', values: '3x20'}
      - {series: 'pier_cluster_replicas{job="good", instance="b"}', values: '3x20'}
    alert_rule_test:
      - alertname: PierLayersUnavailable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: Some layers may have no replica on the nodes that answer, so pulls may fail.
              remedy: Start the nodes that are down. `pier doctor` names the images that have lost a layer.
              runbook: docs/runbooks/missing-replicas.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_cluster_under_replicated{job="bad", instance="a"}', values: '1x20'}
      - {series: 'pier_cluster_under_replicated{job="good", instance="b"}', values: '0x20'}
      - {series: 'pier_cluster_replicas_unknown{job="bad", instance="a"}', values: '0x20'}
      - {series: 'pier_cluster_replicas_unknown{job="good", instance="b"}', values: '0x20'}
    alert_rule_test:
      - alertname: PierUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: Some layers have too few confirmed replicas, or have all of them in one zone.
              remedy: Stop no more nodes. `pier cluster status` shows which nodes are down, full or still copying.
              runbook: docs/runbooks/missing-replicas.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_state_damaged{job="bad", instance="a"}', values: '1x40'}
      - {series: 'pier_state_damaged{job="good", instance="b"}', values: '0x37 1 1 1'}
      - {series: 'pier_state_last_agreement_timestamp_seconds{job="bad", instance="a"}', values: '0x40'}
      - {series: 'pier_state_last_agreement_timestamp_seconds{job="good", instance="b"}', values: '0+60x40'}
    alert_rule_test:
      - alertname: PierStateDamaged
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: The state of a is damaged, has halted or differs from other nodes.
              remedy: Run `pier doctor` on the node. Start all voting nodes, because a repair may need them.
              runbook: docs/runbooks/damaged-state.md#symptoms
      - alertname: PierStateNotCompared
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: No majority has confirmed the state of a for half an hour.
              remedy: Run `pier cluster status` on the node, to see whether it lags behind or can't reach the voters.
              runbook: docs/runbooks/damaged-state.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_bucket_healthy{job="bad", instance="a"}', values: '0x40'}
      - {series: 'pier_bucket_healthy{job="good", instance="b"}', values: '1x40'}
    alert_rule_test:
      - alertname: PierBucketFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "a can't use the bucket."
              remedy: Run `pier storage bucket show` to see the error. New layers stay on the disks meanwhile.
              runbook: docs/runbooks/bucket.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_bucket_paused{job="bad", instance="a"}', values: '1x40'}
      - {series: 'pier_bucket_paused{job="good", instance="b"}', values: '0x40'}
    alert_rule_test:
      - alertname: PierBucketPaused
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: The bucket is paused, so it gets no layers or snapshots.
              remedy: Make sure that no other cluster uses it, and run `pier storage bucket resume`.
              runbook: docs/runbooks/bucket.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_bucket_oldest_upload_timestamp_seconds{job="bad", instance="a"}', values: '-4000x40'}
      - {series: 'pier_bucket_oldest_upload_timestamp_seconds{job="good", instance="b"}', values: '0x40'}
    alert_rule_test:
      - alertname: PierBucketUploadsOld
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: bad, instance: a, severity: warning}
            exp_annotations:
              summary: "A layer on a has waited for its upload for an hour."
              remedy: Run `pier storage bucket show`, and check `--replication-rate`.
              runbook: docs/runbooks/bucket.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_bucket_snapshot_timestamp_seconds{job="bad", instance="a"}', values: '-4000x40'}
      - {series: 'pier_bucket_snapshot_timestamp_seconds{job="good", instance="b"}', values: '-4000x40'}
      - {series: 'pier_bucket_snapshot_outdated{job="bad", instance="a"}', values: '1x40'}
      - {series: 'pier_bucket_snapshot_outdated{job="good", instance="b"}', values: '0x40'}
    alert_rule_test:
      - alertname: PierBucketSnapshotOld
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: bad, severity: warning}
            exp_annotations:
              summary: The newest snapshot in the bucket is over an hour old, and lacks changes.
              remedy: Run `pier storage bucket sync` to see what holds it up.
              runbook: docs/runbooks/bucket.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_bucket_suspect_objects{job="bad", instance="a"}', values: '1x40'}
      - {series: 'pier_bucket_suspect_objects{job="good", instance="b"}', values: '0x40'}
    alert_rule_test:
      - alertname: PierBucketObjectsSuspect
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: Objects in the bucket are missing or damaged, and have not been replaced.
              remedy: Run `pier doctor`, and push the affected images again.
              runbook: docs/runbooks/bucket.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'up{job="bad", instance="a"}', values: '1 1 stale'}
      - {series: 'pier_build_info{job="bad", instance="a"}', values: '1 1 stale'}
      - {series: 'up{job="good", instance="b"}', values: '1x20'}
      - {series: 'pier_build_info{job="good", instance="removed"}', values: '1 1 stale'}
      - {series: 'up{job="other", instance="c"}', values: '1 1 stale'}
    alert_rule_test:
      - alertname: PierTargetsGone
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: bad, severity: critical}
            exp_annotations:
              summary: No node of the cluster answers Prometheus, so pushes and pulls probably fail.
              remedy: Start the nodes, or find out why the pods are gone. If you have retired the cluster, silence this alert.
              runbook: docs/runbooks/node-down.md#symptoms
  - interval: 1m
    input_series:
      - {series: 'pier_virtual_ip_holders{job="missing", instance="a", address="10.0.0.100"}', values: '0x5'}
      - {series: 'pier_virtual_ip_holders{job="duplicated", instance="a", address="10.0.0.100"}', values: '2x5'}
      - {series: 'pier_virtual_ip_holders{job="cut-off", instance="a", address="10.0.0.100"}', values: '0x5'}
      - {series: 'pier_virtual_ip_holders{job="cut-off", instance="b", address="10.0.0.100"}', values: '1x5'}
      - {series: 'pier_virtual_ip_holders{job="moving", instance="a", address="10.0.0.100"}', values: '1 1 0 1'}
    alert_rule_test:
      - alertname: PierVirtualIPMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: missing, address: 10.0.0.100, severity: critical}
            exp_annotations:
              summary: No node holds the virtual IP address.
              remedy: Run `pier doctor`, and check that keepalived runs on each node.
              runbook: docs/runbooks/node-down.md#symptoms
      - alertname: PierVirtualIPDuplicated
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: duplicated, address: 10.0.0.100, severity: warning}
            exp_annotations:
              summary: Several nodes hold the virtual IP address.
              remedy: Run `pier doctor`, and check that the nodes' firewalls accept VRRP.
              runbook: docs/runbooks/node-down.md#symptoms
