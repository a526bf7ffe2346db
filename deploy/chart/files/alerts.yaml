# Alerts for Prometheus. Add this file to its rule_files. Give each cluster a job of its own.
# The runbook annotation of each alert is a path in Pier's source repository.
#
# An alert is critical if valid pushes or pulls fail, or if data is lost. With a scrape interval of 30 seconds or less,
# an outage fires within three minutes.
groups:
  - name: pier
    interval: 30s
    rules:
      # A node is silent if it doesn't answer, and for an hour after its target has vanished, as that of a pending pod does.
      - record: pier:silent_nodes
        expr: >-
          (last_over_time(pier_build_info[7d]) and on (job, instance) up == 0)
          or (last_over_time(pier_build_info[1h]) unless on (job, instance) up)

      # An alert must not clear merely because the node that reported it has failed. This rule lists the alerts that stay
      # as they are: all while no node knows a leader, and a silent node's warnings and reports of lost layers.
      - record: pier:held_alerts
        expr: >-
          group without (alertstate, severity) (
            (ALERTS{alertstate="firing"} and on (job) last_over_time(pier_build_info[7d]) unless on (job) pier_raft_has_leader == 1)
            or (ALERTS{alertstate="firing", severity!="critical"} and on (job, instance) pier:silent_nodes)
            or (ALERTS{alertstate="firing", severity!="critical"} and on (job, node) pier:silent_nodes)
            or (ALERTS{alertstate="firing", check="blobs"} and on (job, node) pier:silent_nodes)
          )

      - alert: PierNodeDown
        expr: up == 0 and on (job, instance) last_over_time(pier_build_info[30d])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          remedy: Start the node. If it is lost, run `pier cluster remove NODE` and add a new one.
          runbook: docs/runbooks/node-down.md#symptoms

      # This also covers pods that are deleted or pending, which have no series `up`.
      - alert: PierTargetsGone
        expr: group by (job) (last_over_time(pier_build_info[7d])) unless on (job) up == 1
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: No node of the cluster answers Prometheus, so pushes and pulls probably fail.
          remedy: Start the nodes, or find out why the pods are gone. If you have retired the cluster, silence this alert.
          runbook: docs/runbooks/node-down.md#symptoms

      - alert: PierNoLeader
        expr: >-
          max by (job) (pier_raft_has_leader) == 0
          or ignoring (alertname) pier:held_alerts{alertname="PierNoLeader"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so pushes and pulls fail.
          remedy: >-
            Start the nodes that are down. To serve pulls meanwhile, run `pier cluster serve-stale` on a node that is up.
            If half of the nodes are lost, run `pier cluster recover --dry-run`.
          runbook: docs/runbooks/lost-quorum.md#symptoms

      # Only a node that knows its cluster exports pier_cluster_replicas. Any other node would hide the outage.
      - alert: PierPushesFail
        expr: >-
          max by (job) (pier_tolerated_node_failures{operation="push"} and on (job, instance) pier_cluster_replicas) < 0
          or ignoring (alertname) pier:held_alerts{alertname="PierPushesFail"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Pushes fail, because too many nodes are down, full or unable to write.
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      - alert: PierCannotLoseNode
        expr: >-
          max by (job) (pier_tolerated_node_failures{operation="push"}) <= 0 and max by (job) (pier_cluster_voters) >= 3
          or ignoring (alertname) pier:held_alerts{alertname="PierCannotLoseNode"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster has no node to spare for pushes.
          remedy: Run `pier cluster status`, and start or replace the nodes that are down.
          runbook: docs/runbooks/node-down.md#symptoms

      - alert: PierLayersUnavailable
        expr: >-
          max by (job) (pier_tolerated_node_failures{operation="stale-pull"} and on (job, instance) pier_cluster_replicas) < 0
          or ignoring (alertname) pier:held_alerts{alertname="PierLayersUnavailable"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some layers may have no replica on the nodes that answer, so pulls may fail.
          remedy: Start the nodes that are down. `pier doctor` names the images that have lost a layer.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      - alert: PierUnderReplicated
        expr: >-
          max by (job) (pier_cluster_under_replicated + pier_cluster_replicas_unknown) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierUnderReplicated"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Some layers have too few confirmed replicas, or have all of them in one zone.
          remedy: Stop no more nodes. `pier cluster status` shows which nodes are down, full or still copying.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      # The forecast alone would clear once the disk is full, because its free space then stops falling.
      - alert: PierDiskFillsUp
        expr: >-
          predict_linear(pier_disk_free_bytes[6h], 86400) < pier_disk_reserve_bytes
          or (pier_disk_free_bytes and on (job, instance)
            (pier_doctor_findings{check="disk", level="problem"} and on (job, instance, node) pier_build_info))
          or ignoring (alertname) pier:held_alerts{alertname="PierDiskFillsUp"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, or will be within a day."
          remedy: Find the largest repositories with `pier storage du`, delete images and run `pier storage gc --now`, or enlarge the disk. Add `--untagged` to remove replaced images too.
          runbook: docs/runbooks/full-disk.md#symptoms

      # This catches the outages that only clients notice, such as that of an LDAP directory. One burst isn't enough.
      # This alert and PierErrors subtract the failures of upstreams, which are no outage of the registry.
      - alert: PierRequestsFail
        expr: >-
          sum by (job) (increase(pier_registry_requests_total{result="failed"}[90s]) or -increase(pier_registry_upstream_failures_total[90s]))
          > sum by (job) (increase(pier_registry_requests_total{result="served"}[90s]))
          and sum by (job) (increase(pier_registry_requests_total{result="failed"}[90s] offset 90s) or -increase(pier_registry_upstream_failures_total[90s] offset 90s)) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierRequestsFail"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Most requests of pushes and pulls fail.
          remedy: Run `pier doctor`, and read the nodes' logs.
          runbook: docs/runbooks/server-errors.md#symptoms

      - alert: PierErrors
        expr: >-
          sum by (job, instance) (rate(pier_registry_requests_total{result="failed"}[5m]) or -rate(pier_registry_upstream_failures_total[5m]))
          / sum by (job, instance) (rate(pier_registry_requests_total[5m])) > 0.05
          or ignoring (alertname) pier:held_alerts{alertname="PierErrors"}
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail."
          remedy: Run `pier doctor`, and read the node's log.
          runbook: docs/runbooks/server-errors.md#symptoms

      - alert: PierReplicationLags
        expr: >-
          pier_replication_lag_seconds > 900
          or ignoring (alertname) pier:held_alerts{alertname="PierReplicationLags"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lacked a layer for more than 15 minutes."
          remedy: Run `pier cluster status`. If the copying makes no progress, run `pier doctor`.
          runbook: docs/runbooks/missing-replicas.md#symptoms

      - alert: PierWebhookLags
        expr: >-
          max by (job, webhook) (pier_webhook_lag_seconds) > 900
          or ignoring (alertname) pier:held_alerts{alertname="PierWebhookLags"}
        labels: {severity: warning}
        annotations:
          summary: "Events have waited for the webhook {{ $labels.webhook }} for more than 15 minutes."
          remedy: Run `pier webhook ls` to see the error, and repair the receiver. The events are kept meanwhile.
          runbook: docs/runbooks/failed-webhooks.md#symptoms

      # The range keeps the last value while the command is down, and bridges the 0 that it reports after a restart.
      - alert: PierExportBehind
        expr: >-
          time() - max by (job, instance, destination) (max_over_time(pier_export_current_timestamp_seconds[7d])) > 900
          or ignoring (alertname) pier:held_alerts{alertname="PierExportBehind"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The registry {{ $labels.destination }} may lack changes that are more than 15 minutes old."
          remedy: Read the output of `pier export --follow`, or start that command. It catches up by itself once the cause is gone.
          runbook: docs/runbooks/failed-replication.md#symptoms

      # In the rules about the doctor's findings, the ranges bridge a restart or a change of leader.
      # The excluded checks have alerts of their own, which ignore a single node that is cut off from the others.
      - alert: PierDoctorCritical
        expr: >-
          max by (job, node, check) (max_over_time(pier_doctor_critical_findings{check!~"pushes|quorum|redundancy|replicas|virtual-ip"}[2m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierDoctorCritical"}
        labels: {severity: critical}
        annotations:
          summary: "The check {{ $labels.check }} on {{ $labels.node }} has found that pushes or pulls fail, or that data is lost."
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      # PierReplicationLags covers the check replication, which also fails while a new node makes its first copies.
      - alert: PierDoctorProblem
        expr: >-
          max by (job, node, check) (max_over_time(pier_doctor_findings{level="problem", check!="replication"}[3m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierDoctorProblem"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The check {{ $labels.check }} has found a problem on {{ $labels.node }}."
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      - alert: PierDoctorWarning
        expr: >-
          max by (job, node, check) (max_over_time(pier_doctor_findings{level!="ok", check!~"backup|certificate|client-ca|expiry|scans"}[3m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierDoctorWarning"}
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The check {{ $labels.check }} does not pass on {{ $labels.node }}."
          remedy: Run `pier doctor`, which prints the cause and its remedy.
          runbook: docs/runbooks/troubleshooting.md#run-pier-doctor

      - alert: PierCertificateExpires
        expr: >-
          max by (job, node) (max_over_time(pier_doctor_findings{level!="ok", check=~"certificate|client-ca"}[3m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierCertificateExpires"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.node }} expires soon, has expired, or can't be replaced."
          remedy: Run `pier doctor` to see which, and replace its file. No restart is needed.
          runbook: docs/runbooks/expiry.md#symptoms

      - alert: PierCredentialsExpire
        expr: >-
          max by (job) (max_over_time(pier_doctor_findings{level="warning", check="expiry"}[3m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierCredentialsExpire"}
        labels: {severity: warning}
        annotations:
          summary: A robot, a personal token or the CA of a provider expires within two weeks, or has expired.
          remedy: Run `pier doctor` to see which. `pier robot extend` renews a robot, and `pier auth token add` makes a new token.
          runbook: docs/runbooks/expiry.md#symptoms

      # Only the leader reports this finding. The range keeps a change of leader from starting the day again.
      - alert: PierBackupMissing
        expr: >-
          max by (job) (max_over_time(pier_doctor_findings{level="warning", check="backup"}[15m])) > 0 unless on (job) max_over_time(pier_backup_last_success_timestamp_seconds[15m])
          or ignoring (alertname) pier:held_alerts{alertname="PierBackupMissing"}
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: The registry has accounts and images, but has never been backed up.
          remedy: Schedule `pier backup create` to another disk than the data's, or see why its timer or job fails.
          runbook: docs/runbooks/failed-backups.md#symptoms

      - alert: PierBackupOld
        expr: >-
          time() - max by (job) (pier_backup_last_success_timestamp_seconds) > 2 * 86400
          or ignoring (alertname) pier:held_alerts{alertname="PierBackupOld"}
        labels: {severity: warning}
        annotations:
          summary: The last complete backup is more than two days old.
          remedy: Run `pier backup create` to another disk than the data's, and see why its timer or job fails.
          runbook: docs/runbooks/failed-backups.md#symptoms

      # If pulls need the bucket, PierLayersUnavailable fires too.
      - alert: PierBucketFailing
        expr: >-
          pier_bucket_healthy == 0
          or ignoring (alertname) pier:held_alerts{alertname="PierBucketFailing"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use the bucket."
          remedy: Run `pier storage bucket show` to see the error. New layers stay on the disks meanwhile.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketPaused
        expr: >-
          max by (job) (pier_bucket_paused) == 1
          or ignoring (alertname) pier:held_alerts{alertname="PierBucketPaused"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The bucket is paused, so it gets no layers or snapshots.
          remedy: Make sure that no other cluster uses it, and run `pier storage bucket resume`.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketUploadsOld
        expr: >-
          time() - pier_bucket_oldest_upload_timestamp_seconds > 3600
          or ignoring (alertname) pier:held_alerts{alertname="PierBucketUploadsOld"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A layer on {{ $labels.instance }} has waited for its upload for an hour."
          remedy: Run `pier storage bucket show`, and check `--replication-rate`.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketSnapshotOld
        expr: >-
          max by (job) ((time() - pier_bucket_snapshot_timestamp_seconds) * pier_bucket_snapshot_outdated) > 3600
          or ignoring (alertname) pier:held_alerts{alertname="PierBucketSnapshotOld"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The newest snapshot in the bucket is over an hour old, and lacks changes.
          remedy: Run `pier storage bucket sync` to see what holds it up.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierBucketObjectsSuspect
        expr: >-
          max by (job) (pier_bucket_suspect_objects) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierBucketObjectsSuspect"}
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: Objects in the bucket are missing or damaged, and have not been replaced.
          remedy: Run `pier doctor`, and push the affected images again.
          runbook: docs/runbooks/bucket.md#symptoms

      - alert: PierScansStopped
        expr: >-
          time() - max by (job) (pier_scan_last_success_timestamp_seconds) > 2 * 86400
          or ignoring (alertname) pier:held_alerts{alertname="PierScansStopped"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No image has been scanned successfully for two days.
          remedy: Check that `pier scan run` is still running, and read its log.
          runbook: docs/runbooks/failed-scans.md#symptoms

      - alert: PierScansFail
        expr: >-
          min by (job) (pier_scan_failed_images) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierScansFail"}
        for: 1h
        labels: {severity: info}
        annotations:
          summary: The last scan of some images has failed.
          remedy: Read the errors on the Security page, or in the log of `pier scan run`.
          runbook: docs/runbooks/failed-scans.md#symptoms

      # The range bridges a restart, after which a node has to read the reports again.
      - alert: PierCriticalFindingsInUse
        expr: >-
          max by (job) (max_over_time(pier_scan_critical_images_in_use[5m])) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierCriticalFindingsInUse"}
        labels: {severity: warning}
        annotations:
          summary: Images that are in use have critical vulnerabilities.
          remedy: List them with `pier scan find --severity critical --in-use`, and deploy fixed images.
          runbook: docs/runbooks/vulnerable-images.md#symptoms

      - alert: PierDamagedBlobs
        expr: >-
          increase(pier_blobs_damaged_total[1h]) > 0
          or ignoring (alertname) pier:held_alerts{alertname="PierDamagedBlobs"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged files, so its disk may be failing."
          remedy: Run `pier storage scrub --now`, and check the disk. Pier replaces the files from other nodes.
          runbook: docs/runbooks/failing-disk.md#symptoms

      - alert: PierStateDamaged
        expr: >-
          pier_state_damaged == 1
          or ignoring (alertname) pier:held_alerts{alertname="PierStateDamaged"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The state of {{ $labels.instance }} is damaged, has halted or differs from other nodes."
          remedy: Run `pier doctor` on the node. Start all voting nodes, because a repair may need them.
          runbook: docs/runbooks/damaged-state.md#symptoms

      - alert: PierStateNotCompared
        expr: >-
          time() - pier_state_last_agreement_timestamp_seconds > 300
          or ignoring (alertname) pier:held_alerts{alertname="PierStateNotCompared"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No majority has confirmed the state of {{ $labels.instance }} for half an hour."
          remedy: Run `pier cluster status` on the node, to see whether it lags behind or can't reach the voters.
          runbook: docs/runbooks/damaged-state.md#symptoms

      # The maximum ignores a node that is cut off from the holder.
      - alert: PierVirtualIPMissing
        expr: >-
          max by (job, address) (pier_virtual_ip_holders) == 0
          or ignoring (alertname) pier:held_alerts{alertname="PierVirtualIPMissing"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node holds the virtual IP address.
          remedy: Run `pier doctor`, and check that keepalived runs on each node.
          runbook: docs/runbooks/node-down.md#symptoms

      - alert: PierVirtualIPDuplicated
        expr: >-
          max by (job, address) (pier_virtual_ip_holders) > 1
          or ignoring (alertname) pier:held_alerts{alertname="PierVirtualIPDuplicated"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Several nodes hold the virtual IP address.
          remedy: Run `pier doctor`, and check that the nodes' firewalls accept VRRP.
          runbook: docs/runbooks/node-down.md#symptoms
