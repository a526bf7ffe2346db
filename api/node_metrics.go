package api

// nodeCollector exports the statistics of the node's other packages. It calls current once per scrape.
func nodeCollector(current func() NodeStats) collectorFunc {
	return func(out metricWriter) {
		stats := current()

		collectNode(out, stats)
		collectCluster(out, stats)
		collectStateFile(out, stats)
		collectUploads(out, stats)
		collectBlobs(out, stats)
		collectReplication(out, stats)
		collectDisk(out, stats)
	}
}

func collectNode(out metricWriter, stats NodeStats) {
	build := out.with("version", stats.Version).with("node", stats.Name).with("cluster", stats.ClusterID)
	build.gauge("pier_build_info", 1, "Always 1. The labels give the node's version and name, and the cluster's ID.")

	zone := out.with("zone", stats.Zone)
	zone.gauge("pier_zone_info", 1, "Always 1. The label gives the node's zone.")

	out.gauge("pier_capacity_bytes", float64(stats.Capacity),
		"The node's weight in the placement of blobs; 0 for a cache node.")
	out.counter("pier_log_dropped_total", float64(stats.LostLogLines),
		"Log lines that were dropped because the log's consumer was too slow or failed.")
}

func collectCluster(out metricWriter, stats NodeStats) {
	for _, role := range []string{"leader", "voter", "nonvoter"} {
		out.with("role", role).boolean("pier_raft_role", role == stats.RaftRole,
			"1 for the node's current role, and 0 for the others.")
	}

	out.gauge("pier_raft_term", float64(stats.RaftTerm), "Current Raft term.")
	out.gauge("pier_raft_applied_index", float64(stats.RaftApplied), "Index of the last applied command.")
	out.counter("pier_raft_apply_seconds_total", stats.RaftApplyTime.Seconds(),
		"Time spent applying commands to the state, without writing them to the disk.")
	out.boolean("pier_raft_voting", stats.RaftVoting, "1 if the node is a voter and takes part in elections.")
	out.boolean("pier_raft_has_leader", stats.HasLeader, "1 if the node knows a leader.")
	out.counter("pier_raft_snapshots_installed_total", float64(stats.StateInstalls),
		"Raft snapshots that this node has received and installed.")
	out.boolean("pier_state_checked", stats.StateChecked,
		"1 once the state file has passed its check, which may run in the background after a start.")
	out.boolean("pier_state_damaged", stats.StateDamaged,
		"1 if the node's state is damaged or halted, or differs from a voter's state while no majority agrees.")

	agreed := max(0, stats.StateAgreed.Unix())
	out.gauge("pier_state_last_agreement_timestamp_seconds", float64(agreed),
		"When a majority last had the same state as the node; 0 after a start.")

	out.gauge("pier_cluster_nodes", float64(stats.Nodes), "Members of the cluster.")
	out.gauge("pier_cluster_voters", float64(stats.Voters), "Members of the cluster that have a vote.")
	out.histogram("pier_peer_round_trip_seconds", stats.PeerRoundTrips,
		"Time that the voters and the storage nodes take to respond to this node's probes.")
	out.gauge("pier_unresolved_names", float64(stats.UnresolvedNames),
		"Host names of nodes that DNS fails to resolve, so that their last known addresses are used.")

	if !stats.LastBackup.IsZero() {
		out.gauge("pier_backup_last_success_timestamp_seconds", float64(stats.LastBackup.Unix()),
			"Time of the last complete backup that wasn't on the data's disk; absent before the first.")
	}
}

func collectStateFile(out metricWriter, stats NodeStats) {
	file := stats.StateFile
	out.gauge("pier_state_size_bytes", float64(file.Size), "Size of the state file, including its free pages.")
	out.gauge("pier_state_free_bytes", float64(file.Free), "Bytes in the free pages of the state file.")
	out.counter("pier_state_compactions_total", float64(file.Count), "Completed compactions of the state file.")
	out.gauge("pier_state_compaction_pause_seconds", file.Pause.Seconds(),
		"How long the last compaction of the state file held up changes.")
}

func collectUploads(out metricWriter, stats NodeStats) {
	out.gauge("pier_uploads_in_progress", float64(stats.UploadsOpen), "Uploads in progress on this node.")

	followed := stats.Tailed
	out.gauge("pier_followed_uploads", float64(followed.Open),
		"Large uploads to other nodes that this node is replicating while they arrive.")
	out.counter("pier_followed_uploads_bytes_total", float64(followed.Bytes),
		"Bytes replicated from uploads that were still in progress.")
	out.counter("pier_followed_uploads_kept_total", float64(followed.Kept),
		"Uploads that were replicated while in progress, and kept when they were committed.")
	out.counter("pier_followed_uploads_dropped_total", float64(followed.Dropped),
		"Uploads that were replicated while in progress, and then discarded.")
}

func collectBlobs(out metricWriter, stats NodeStats) {
	out.gauge("pier_blobs", float64(stats.Blobs), "Blobs on this node's disk.")
	out.gauge("pier_blobs_bytes", float64(stats.Bytes), "Bytes of the blobs on this node's disk.")
	out.gauge("pier_cache_bytes", float64(stats.CacheBytes),
		"Bytes of the blobs that this node caches for its clients, in addition to its replicas.")
	out.counter("pier_blobs_damaged_total", float64(stats.Damaged), "Damaged layers and manifests that a scrub has found.")

	out.counter("pier_collected_total", float64(stats.Collection.TotalRemoved),
		"Tags, manifests and blobs that garbage collection has removed.")
	out.counter("pier_collected_bytes_total", float64(stats.Collection.TotalFreed),
		"Bytes of the blobs that garbage collection has removed.")
}

func collectReplication(out metricWriter, stats NodeStats) {
	out.gauge("pier_blobs_wanted", float64(stats.Wanted), "Blobs that this node should hold.")
	out.gauge("pier_blobs_missing", float64(stats.Missing), "Blobs that this node should hold but lacks.")
	out.gauge("pier_blobs_missing_bytes", float64(stats.MissingBytes),
		"Bytes of the blobs that this node should hold but lacks.")
	out.gauge("pier_blobs_surplus", float64(stats.Surplus),
		"Blobs that this node keeps only until the nodes that should hold them have their replicas.")
	out.gauge("pier_blobs_displaced", float64(stats.Displaced),
		"Blobs that other nodes keep because this node has no free space.")

	out.counter("pier_replication_fetched_bytes_total", float64(stats.FetchedBytes), "Bytes fetched from other nodes.")
	out.counter("pier_replication_served_bytes_total", float64(stats.ServedBytes), "Bytes sent to other nodes.")
	out.gauge("pier_replication_lag_seconds", stats.OldestMissing.Seconds(), "Age of the oldest missing blob.")
}

func collectDisk(out metricWriter, stats NodeStats) {
	out.gauge("pier_disk_size_bytes", float64(stats.Disk.Size), "Size of the disk that stores the blobs.")
	out.gauge("pier_disk_free_bytes", float64(stats.DiskFree), "Free space on the disk that stores the blobs.")
	out.gauge("pier_disk_reserve_bytes", float64(stats.Disk.Reserve),
		"Space that must stay free on the disk that stores the blobs.")

	out.boolean("pier_disk_writable", stats.DiskWritable, "1 unless a disk refuses writes or hangs.")
	out.gauge("pier_disk_wait_seconds", stats.DiskWaiting.Seconds(), "Age of the oldest running write.")
	out.histogram("pier_disk_sync_duration_seconds", stats.DiskSyncs,
		"Time that small writes, such as those of the Raft log, take to reach the data directory's disk.")
	out.gauge("pier_disk_write_budget_bytes", float64(stats.WriteBudget),
		"Bytes of blobs that may be queued for the disk at once.")
}
