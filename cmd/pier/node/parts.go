package node

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"pier/api"
	"pier/api/access"
	"pier/api/admin"
	"pier/api/audit"
	"pier/api/auth"
	"pier/api/certs"
	"pier/api/certs/acme"
	"pier/blobsync"
	"pier/cluster"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/doctor"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/disk"
)

// parts holds the connected parts of a node.
type parts struct {
	cfg     config.Config
	opts    Options
	disks   disks
	state   *fsm.State
	cluster *cluster.Cluster
	blobs   *blobsync.Sync
	audit   *audit.Log
	log     *images.Proposer
	images  *images.Images
	mirror  *mirror.Mirror
	hooks   *webhook.Webhooks
	certs   *certs.Set
	keys    atomic.Pointer[auth.Keys]
	api     *api.API
	joined  atomic.Bool // the state has a record of this node
	leaving atomic.Bool // this node is about to join another cluster
}

func (p *parts) clusterConfig(n *Node, secrets transport.Secrets, peers http.Handler) cluster.Config {
	return cluster.Config{
		DataDir: p.cfg.DataDir, Name: p.cfg.Name, Listen: p.cfg.ClusterListen, Advertise: p.cfg.ClusterAdvertise,
		API: cluster.Reachable(n.Address(), p.cfg.ClusterAdvertise), Join: p.cfg.Join, BootstrapExpect: p.cfg.BootstrapExpect,
		Secrets: secrets, SecretFile: p.cfg.SecretFile(), OnSecrets: p.useSecrets,
		Network: p.opts.Network, Resolver: n.resolver, RaftTimeout: p.cfg.RaftTimeout, MaxVoters: p.cfg.MaxVoters,
		RepairDelay: p.cfg.RepairDelay, TrailingLogs: p.opts.TrailingLogs, TrailingBytes: p.raftLogBytes(),
		Zone: p.cfg.Zone, Capacity: p.disks.capacity, NonVoter: !p.cfg.Voter,
		ReplicationFlags: p.cfg.ReplicationFlags(),
		Version:          p.opts.Version, PeerHandler: peers, Figures: p.clusterFigures,
		Disk: p.disks.data.disk, Fatal: n.end, MakeRoom: p.disks.data.space.MakeRoom, Logger: p.opts.Logger,
	}
}

func (p *parts) apiConfig(n *Node) api.Config {
	settings := p.cfg.Access
	cfg := api.Config{
		Node: p.self(),
		Options: admin.Options{
			CA: p.certs.CA, Doctor: p.doctor().Examine, SharedSettings: p.sharedSettings, Audit: p.audit,
			Exposure: n.Exposure, URL: n.uiURL(), Webhooks: p.hooks,
		},
		Access: access.Config{
			Network: access.Network{
				PublicURL: settings.PublicURL, Proxies: settings.Proxies(),
				Names: p.cfg.CertificateNames, RequireHTTPS: !settings.InsecureHTTP,
			},
			Keys: p.keys.Load, ClientCerts: p.certs.Clients, Closed: p.cfg.StartsClosed(),
			Now: p.opts.Clock, Dial: p.opts.dialer(), TokenTTL: settings.TokenTTL,
		},
		MaxInFlight: p.cfg.MaxInFlight, Figures: p.apiFigures, MetricsPublic: settings.MetricsPublic, Ready: p.ready,
		DiskUsage: p.diskUsage, HistoryFile: filepath.Join(p.cfg.DataDir, datadir.HistoryFile),
		Resources: p.opts.Resources, UI: p.cfg.UI, Version: p.opts.Version, CORSOrigins: settings.CORSOrigins,
	}
	cfg.CaughtUp = p.caughtUp
	if settings.PublicURL != "" || len(settings.Hostnames) > 0 {
		cfg.Options.PublicURL = n.uiURL()
	}
	if p.cfg.AccessLog {
		cfg.AccessLog = p.opts.Logger
	}
	return cfg
}

// sharedSettings returns the values in use of the settings that must be the same on all nodes.
func (p *parts) sharedSettings() map[string]string {
	replication := p.cluster.Replication()

	inUse := p.cfg
	inUse.Replicas = replication.Replicas
	inUse.WriteQuorum = replication.WriteQuorum

	return inUse.Shared()
}

// self returns what the API knows of this node and its peers.
func (p *parts) self() access.Node {
	return access.Node{
		ID: p.cluster.ID(), Name: p.cfg.Name, Relay: p.cluster.Transport(), Alive: p.cluster.IsUp, Logger: p.opts.Logger,
	}
}

func (p *parts) certsConfig(secrets transport.Secrets) certs.Config {
	a := p.cfg.Access
	return certs.Config{
		Mode: a.TLS, CertFile: a.TLSCert, KeyFile: a.TLSKey, ClientCAFile: a.TLSClientCA, Seeds: secrets.AuthoritySeeds(),
		Hostnames: p.cfg.CertificateNames, Now: p.opts.Clock, Logger: p.opts.Logger,
		ACME: certs.ACMEConfig{
			Config: acme.Config{
				Names: a.Hostnames, Directory: a.ACMEDirectory, Email: a.ACMEEmail, HTTP01: a.HTTPListen != "",
				UserAgent: "pier/" + p.opts.Version,
			},
			CAFile: a.ACMECAFile, NodeName: p.cfg.Name,
			Records: certs.ACMEStore{State: p.state, Log: p.log, Cluster: p.cluster},
		},
	}
}

func (p *parts) doctor() *doctor.Doctor {
	return &doctor.Doctor{
		Config: p.cfg, Cluster: p.cluster, State: p.state, Blobs: p.blobs, Certs: p.certs, Audit: p.audit,
		DataSpace: p.disks.data.space, BlobSpace: p.disks.blobs.space, Now: p.opts.Clock, Resources: p.opts.Resources,
		LostLogLines: p.opts.LostLogLines,
	}
}

// run runs the parts until ctx ends or one fails.
func (p *parts) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, run := range append(p.disks.workers(),
		p.blobs.Run, p.audit.Run, p.cluster.Run, p.images.Run, p.images.Reports.Run,
		p.mirror.Run, p.hooks.Sender.Run, p.api.Run, p.addFirstUser) {
		group.Go(func() error { return run(ctx) })
	}
	if err := group.Wait(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// addFirstUser adds the administrator of the settings, once this node is a member of its cluster.
func (p *parts) addFirstUser(ctx context.Context) error {
	a := p.cfg.Access
	if a.AdminUser == "" {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-p.cluster.Ready():
	}
	return access.FirstUser{
		Name: a.AdminUser, PasswordFile: a.AdminPasswordFile, State: p.state, Log: p.log, Logger: p.opts.Logger,
	}.Run(ctx)
}

// close releases the files. Call it after run has returned, or if run is never called.
func (p *parts) close() {
	if p.cluster != nil {
		p.cluster.Close()
	}
	if p.state != nil {
		_ = p.state.Close()
	}
	p.disks.close()
}

// clusterFigures returns what `pier cluster status` shows of this node.
func (p *parts) clusterFigures() cluster.Figures {
	f := p.blobs.Stats()
	out := cluster.Figures{
		Blobs: f.Blobs, BlobsMissing: f.Missing, MissingFor: f.OldestMissing, Bytes: f.Bytes, DiskFree: f.DiskFree,
		MissingBytes: f.MissingBytes, Surplus: f.Surplus, Displaced: f.Displaced, CacheBytes: f.CacheBytes,
		LowOnSpace: p.blobs.LacksRoom(), Fetching: p.blobs.IsFetching(),
	}
	if usage, err := p.disks.blobs.space.Usage(); err == nil {
		out.Room = max(0, usage.Free-usage.Reserve)
	}
	if err := p.blobs.CheckDisks(context.Background()); errors.Is(err, disk.ErrNoSpace) {
		out.Full = true
	} else if err != nil {
		out.DiskFault = err.Error()
	}
	return out
}

// diskUsage returns zero if the disk of the blobs can't be measured.
func (p *parts) diskUsage() disk.Usage {
	usage, _ := p.disks.blobs.space.Usage()
	return usage
}

// apiFigures returns what /metrics shows.
func (p *parts) apiFigures() api.Figures {
	f := p.blobs.Stats()
	// If every node holds all blobs, the state has the exact number. The disk also has blobs that were deleted lately.
	if counts, err := p.state.Counts(); err == nil && p.cluster.Replication().Replicas == 0 && p.disks.capacity > 0 {
		f.Wanted = int64(counts.Blobs)
	}
	collection, _ := p.state.Collection() // zero if the state can't be read
	_, hasLeader := p.cluster.Leader()
	clusterID, _ := p.state.Setting(fsm.SettingClusterID)
	members := p.cluster.Members()
	voters := slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool { return m.Role == "nonvoter" })
	return api.Figures{
		Version: p.opts.Version, Name: p.cfg.Name, ClusterID: clusterID, HasLeader: hasLeader,
		Nodes: len(members), Voters: len(voters), Disk: p.diskUsage(), LastBackup: p.state.LastBackup(),
		Collection: collection, Stats: f, RaftTerm: p.cluster.Term(), RaftRole: p.cluster.Role(),
		RaftApplied: p.state.AppliedIndex(), StateInstalls: p.state.Installs(),
		RaftVoting:      p.cluster.Role() != "nonvoter" && p.cluster.NotVoting() == "",
		UnresolvedNames: p.cluster.UnresolvedCount(),
		DiskWritable:    p.blobs.Fault() == nil,
		DiskWaiting:     max(p.disks.data.disk.Load().Waiting, p.disks.blobs.disk.Load().Waiting),
		LostLogLines:    p.opts.LostLogLines(),
		Zone:            p.cfg.Zone,
		Capacity:        p.disks.capacity,
	}
}
