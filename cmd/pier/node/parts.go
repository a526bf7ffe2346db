package node

import (
	"context"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/audit"
	"pier/api/certs"
	"pier/api/certs/acme"
	"pier/blobsync"
	"pier/cluster"
	"pier/cluster/health"
	"pier/cluster/records"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/doctor"
	"pier/fsm"
	"pier/images"
	"pier/images/bucket"
	"pier/images/mirror"
	"pier/images/overview"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerstats"
)

// parts holds the components that make up a node.
type parts struct {
	// secrets holds the cluster secrets that are in use.
	secrets atomic.Pointer[transport.Secrets]

	cfg      config.Config
	opts     Options
	disks    disks
	state    *fsm.Machine
	cluster  *cluster.Cluster
	records  records.Records
	blobs    *blobsync.Sync
	bucket   *bucket.Bucket
	audit    *audit.Log
	proposer *propose.Proposer
	images   *images.Images
	mirror   *mirror.Mirror
	hooks    *webhook.Webhooks
	certs    *certs.Set
	keys     atomic.Pointer[auth.Keys]
	overview *overview.Overview
	api      *api.API

	// peerStats is shared by the cluster and blob replication.
	peerStats peerstats.Table
	// outcomes collects the results of all parts' work for the doctor.
	outcomes outcome.Tracker

	// keepalivedChecked is when keepalived last checked this node, or else when the control socket was opened.
	keepalivedChecked atomic.Pointer[time.Time]

	// stateStopped receives the error with which the state has stopped applying the log.
	stateStopped chan error
	// queryPanicked is set if a query has panicked since the state file was last checked for that reason.
	queryPanicked atomic.Bool
	// stateRepaired is true if a damaged state file was replaced during this start.
	stateRepaired bool

	catchUp catchUp

	// joined is set once the replicated state is known to list this node as a member.
	joined atomic.Bool
	// leaving is set while this node is giving up its own cluster to join another one.
	leaving atomic.Bool
}

// clusterConfig returns the configuration of the cluster part. peers handles the HTTP requests of other nodes.
func (p *parts) clusterConfig(n *Node, secrets transport.Secrets, peers http.Handler) cluster.Config {
	return cluster.Config{
		Name:     p.cfg.Name,
		Version:  p.opts.Version,
		Zone:     p.cfg.Zone,
		Capacity: p.disks.capacity,
		NonVoter: !p.cfg.Voter,

		ServeStale: p.cfg.ServeStale,

		Listen:      p.cfg.ClusterListen,
		Advertise:   p.cfg.ClusterAdvertise,
		API:         cluster.Reachable(n.Address(), p.cfg.ClusterAdvertise),
		Network:     p.opts.Network,
		Resolver:    n.resolver,
		PeerHandler: peers,
		PeerStats:   &p.peerStats,

		Secrets:    secrets,
		SecretFile: p.cfg.SecretFile(),
		OnSecrets:  p.useSecrets,

		Join:             p.cfg.Join,
		BootstrapExpect:  p.cfg.BootstrapExpect,
		RaftTimeout:      p.cfg.RaftTimeout,
		MaxVoters:        p.cfg.MaxVoters,
		RepairDelay:      p.cfg.RepairDelay,
		ReplicationFlags: p.cfg.ReplicationFlags(),
		InviteSettings:   p.cfg.Inheritable,

		DataDir:       p.cfg.DataDir,
		Disk:          p.disks.data.disk,
		BlobDisk:      p.disks.blobs.disk,
		MakeRoom:      p.disks.data.space.MakeRoom,
		TrailingLogs:  p.opts.TrailingLogs,
		TrailingBytes: raftLogBytes(p.disks.dataSize),
		StateRepaired: p.stateRepaired,

		Stats:    p.clusterStats,
		Fatal:    n.end,
		Outcomes: &p.outcomes,
		Logger:   p.opts.Logger,
	}
}

// apiConfig returns the configuration of the HTTP API.
func (p *parts) apiConfig(n *Node) api.Config {
	settings := p.cfg.Access
	cfg := api.Config{
		Node:           p.self(),
		CA:             p.certs.CA,
		Doctor:         p.doctor().Examine,
		WithoutChecks:  p.opts.WithoutChecks,
		SharedSettings: p.sharedSettings,
		TrustSettings:  p.trustSettings,
		Audit:          p.audit,
		Exposure:       n.Exposure,
		URL:            n.uiURL(),
		PublicURL:      publicURL(settings, n.URL()),
		Webhooks:       p.hooks,
		Bucket:         p.bucket,
		Overview:       p.overview,
		Access:         p.accessConfig(),
		CORSOrigins:    settings.CORSOrigins,
		MaxInFlight:    p.cfg.MaxInFlight,
		Resources:      p.opts.Resources,
		UI:             p.cfg.UI,
		Certs:          p.certs,
		Version:        p.opts.Version,

		Ready:         p.ready,
		CheckLease:    p.cluster.CheckLease,
		CaughtUp:      p.checkRestart,
		HasReadyPeer:  p.cluster.HasReadyPeer,
		ShedsClients:  p.cluster.ShedsClients,
		NodeStats:     p.apiStats,
		MetricsPublic: settings.MetricsPublic,
		DiskUsage:     p.diskUsage,
		HistoryFile:   filepath.Join(p.cfg.DataDir, datadir.HistoryFile),
		VirtualIP:     net.ParseIP(p.cfg.VirtualIP),
	}

	if p.cfg.AccessLog {
		cfg.AccessLog = p.opts.Logger
	}

	return cfg
}

// trustSettings returns this node's part of `pier access inventory`.
func (p *parts) trustSettings() map[string]string {
	settings := p.cfg.TrustSettings()
	if p.certs.Clients != nil {
		settings["tls-client-ca-fingerprints"] = strings.Join(p.certs.Clients.Fingerprints(), ",")
	}

	return settings
}

// accessConfig returns the configuration for authenticating clients.
func (p *parts) accessConfig() httpguard.Config {
	settings := p.cfg.Access

	return httpguard.Config{
		PublicURL:    settings.PublicURL,
		Proxies:      settings.Proxies(),
		Names:        p.cfg.CertificateNames,
		RequireHTTPS: !settings.InsecureHTTP,
		Keys:         p.keys.Load,
		ClientCerts:  p.certs.Clients,
		Hasher:       p.opts.Hasher,
		Closed:       p.cfg.StartsClosed(),
		Now:          p.opts.Clock,
		Dial:         p.opts.dialer(),
		TokenTTL:     settings.TokenTTL,

		LocalOnly:        !settings.Open,
		FirstUserCommand: config.FirstUserCommand(),
	}
}

// sharedSettings returns the effective values of the settings that must be the same on all nodes. The replication
// settings come from the cluster, since the flags only give their initial values.
func (p *parts) sharedSettings() map[string]string {
	replication := p.cluster.Replication()

	inUse := p.cfg
	inUse.Replicas = replication.Replicas
	inUse.WriteQuorum = replication.WriteQuorum

	return inUse.Shared()
}

// self tells the API who this node is and how to reach the other nodes.
func (p *parts) self() httpguard.Node {
	return httpguard.Node{
		ID:       p.cluster.ID(),
		Name:     p.cfg.Name,
		Relay:    p.cluster.Transport(),
		Health:   p.cluster.Health,
		Outcomes: &p.outcomes,
		Logger:   p.opts.Logger,
	}
}

// certsConfig returns the configuration of the TLS certificates for the client port.
func (p *parts) certsConfig(settings config.Access, secrets transport.Secrets) certs.Config {
	return certs.Config{
		Mode:         settings.TLS,
		CertFile:     settings.TLSCert,
		KeyFile:      settings.TLSKey,
		ClientCAFile: settings.TLSClientCA,
		Seeds:        secrets.AuthoritySeeds(),
		Hostnames:    p.cfg.CertificateNames,
		Now:          p.opts.Clock,
		Logger:       p.opts.Logger,
		ACME: certs.ACMEConfig{
			Config: acme.Config{
				Names:     settings.Hostnames,
				Directory: settings.ACMEDirectory,
				Email:     settings.ACMEEmail,
				HTTP01:    settings.HTTPListen != "",
				UserAgent: "pier/" + p.opts.Version,
			},
			CAFile:   settings.ACMECAFile,
			NodeName: p.cfg.Name,
			Records:  certs.ACMEStore{State: p.state.State, Log: p.proposer, Cluster: p.cluster},
		},
	}
}

// doctor returns the checker that examines this node for `pier doctor`.
func (p *parts) doctor() *doctor.Doctor {
	return &doctor.Doctor{
		Config:       p.cfg,
		Cluster:      p.cluster,
		State:        p.state.State,
		Blobs:        p.blobs,
		Certs:        p.certs,
		Audit:        p.audit,
		DataSpace:    p.disks.data.space,
		BlobSpace:    p.disks.blobs.space,
		Now:          p.opts.Clock,
		Resources:    p.opts.Resources,
		LostLogLines: p.opts.LostLogLines,

		KeepalivedSilence: p.keepalivedSilence,
		NextConfig:        p.nextConfig,
	}
}

// run runs the background work of all parts until ctx is canceled or one of them fails.
func (p *parts) run(ctx context.Context) error {
	workers := append(p.disks.workers(),
		p.blobs.Run,
		p.bucket.Run,
		p.audit.Run,
		fsm.NewCompactor(p.state.State, p.opts.Logger, &p.outcomes).Run,
		p.cluster.Run,
		p.records.FinalizeWhenDue,
		p.afterMigration(p.images.Run),
		p.images.Reports.Run,
		p.overview.Run,
		p.mirror.Run,
		p.afterMigration(p.hooks.Sender.Run),
		p.api.Run,
		p.afterMigration(p.addFirstUser),
		p.checkState,
		p.followCatchUp,
		p.markReadiness,
	)

	group, ctx := errgroup.WithContext(ctx)
	for _, worker := range workers {
		group.Go(func() error { return worker(ctx) })
	}

	err := group.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}

	return err
}

// afterMigration delays a worker whose commands the cluster would refuse until its state is migrated.
func (p *parts) afterMigration(worker func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := p.state.WaitMigrated(ctx); err != nil {
			return err
		}
		return worker(ctx)
	}
}

// addFirstUser waits until the node is ready, and then creates the administrator that --admin-user names.
func (p *parts) addFirstUser(ctx context.Context) error {
	settings := p.cfg.Access
	if settings.AdminUser == "" {
		return nil
	}

	select {
	case <-ctx.Done():
		return nil
	case <-p.cluster.Ready():
	}

	firstUser := httpguard.FirstUser{
		Name:         settings.AdminUser,
		PasswordFile: settings.AdminPasswordFile,
		Hasher:       p.opts.Hasher,
		State:        p.state.State,
		Log:          p.proposer,
		Logger:       p.opts.Logger,
	}
	return firstUser.Run(ctx)
}

// close releases the files and locks that the parts hold. It must not be called while run is running.
func (p *parts) close() {
	if p.cluster != nil {
		p.cluster.Close()
	}
	if p.state != nil {
		_ = p.state.Close()
	}
	p.disks.close()
}

// clusterStats returns the storage statistics that `pier cluster status` shows for this node.
func (p *parts) clusterStats() health.Stats {
	blobs := p.blobs.Stats()
	stateFile := p.state.CompactionStats()

	stats := health.Stats{
		Blobs:        blobs.Blobs,
		BlobsMissing: blobs.Missing,
		MissingFor:   blobs.OldestMissing,
		Bytes:        blobs.Bytes,
		DiskFree:     blobs.DiskFree,
		MissingBytes: blobs.MissingBytes,
		Surplus:      blobs.Surplus,
		Displaced:    blobs.Displaced,
		CacheBytes:   blobs.CacheBytes,
		LowOnSpace:   p.blobs.LowOnSpace(),
		Overdue:      blobs.Overdue,
		ReadsFail:    p.blobs.CheckReads() != nil,
		CatchingUp:   !p.catchUp.done.Load(),

		StateBytes:       stateFile.Size,
		Compacting:       stateFile.Total > 0,
		CompactionFailed: stateFile.Err != nil,
		StateDamaged:     p.state.Damage() != nil,
		StateHalted:      p.state.Halted() != nil,
		StateDisputed:    p.state.Dispute() != nil,
		StateAgreed:      p.cluster.StateAgreed(),

		VirtualIPs: reportVirtualIP(p.cfg.VirtualIP),
	}

	p.addBucketStats(&stats)

	if usage, err := p.disks.blobs.space.Usage(); err == nil {
		stats.Room = max(0, usage.Free-usage.Reserve)
	}

	err := p.blobs.CheckDisks(context.Background())
	if errors.Is(err, disk.ErrNoSpace) {
		stats.Full = true
	} else if err != nil {
		stats.DiskFault = err.Error()
	}

	// The list of downloads stays locked while one of them waits for its file.
	if !errors.Is(err, disk.ErrHangs) {
		stats.Fetching = p.blobs.IsFetching()
		stats.FetchStalls = p.blobs.FetchStalls()
	}

	return stats
}

// diskUsage returns the usage of the disk that holds the blobs, or the zero value if it can't be measured.
func (p *parts) diskUsage() disk.Usage {
	usage, _ := p.disks.blobs.space.Usage()
	return usage
}

// apiStats returns the statistics that /metrics exposes. Values that can't be read from the state are left at zero.
func (p *parts) apiStats() api.NodeStats {
	// If this node should hold every blob, the state knows exactly how many that is. The count from the disk is less
	// accurate, because it includes recently deleted blobs.
	blobs := p.blobs.Stats()
	holdsAllBlobs := p.cluster.Replication().Replicas == 0 && p.disks.capacity > 0 && p.bucket.Mode() == model.NoBucket
	if counts, err := p.state.Counts(); err == nil && holdsAllBlobs {
		blobs.Wanted = int64(counts.Blobs)
	}

	collection, _ := p.state.GCStats()
	clusterID, _ := p.state.Setting(fsm.SettingClusterID)

	_, hasLeader := p.cluster.Leader()
	members := p.cluster.Members()
	voters := slices.DeleteFunc(slices.Clone(members), func(m health.Member) bool { return m.Role == "nonvoter" })

	return api.NodeStats{
		Version:      p.opts.Version,
		Name:         p.cfg.Name,
		Zone:         p.cfg.Zone,
		LostLogLines: p.opts.LostLogLines(),

		ClusterID:       clusterID,
		HasLeader:       hasLeader,
		Nodes:           len(members),
		Voters:          len(voters),
		UnresolvedNames: p.cluster.UnresolvedCount(),

		RaftTerm:      p.cluster.Term(),
		RaftRole:      p.cluster.Role(),
		RaftVoting:    p.cluster.Role() != "nonvoter" && p.cluster.NotVoting() == "",
		RaftApplied:   p.state.AppliedIndex(),
		RaftApplyTime: p.state.ApplyTime(),
		StateInstalls: p.state.Installs(),
		StateChecked:  p.state.Checked(),
		StateDamaged:  p.state.Halted() != nil || p.state.Dispute() != nil,
		StateAgreed:   p.cluster.StateAgreed(),
		StateFile:     p.state.CompactionStats(),

		Stats:          blobs,
		Capacity:       p.disks.capacity,
		Disk:           p.diskUsage(),
		DiskWritable:   p.blobs.Fault() == nil,
		DiskWaiting:    max(p.disks.data.disk.Load().Waiting, p.disks.blobs.disk.Load().Waiting),
		DiskSyncs:      &p.disks.data.disk.Syncs,
		PeerRoundTrips: &p.peerStats.RoundTrips,
		Collection:     collection,
		LastBackup:     p.state.LastBackup(),
	}
}
