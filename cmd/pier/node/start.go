package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"pier/api"
	"pier/api/admin"
	"pier/api/audit"
	"pier/api/auth"
	"pier/api/certs"
	"pier/api/registry"
	"pier/blobsync"
	"pier/cluster"
	"pier/cluster/records"
	"pier/cluster/transport"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
)

// open opens the parts. The caller closes them, also after an error.
func (p *parts) open(n *Node) error {
	secrets, err := p.openStorage(n)
	if err != nil {
		return err
	}
	// The cluster needs the proposer, the blobs and the handlers, and they need the cluster. It uses them only in Run.
	p.log = &images.Proposer{State: p.state}
	copies, peerMux := new(struct{ *blobsync.Sync }), http.NewServeMux()
	metadata := records.Records{
		State: p.state, Log: p.log, DefaultCapacity: !p.cfg.Capacity.Explicit, Booted: p.dropFormerState,
	}
	if p.cluster, err = cluster.New(p.clusterConfig(n, secrets, peerMux), p.state, metadata, copies); err != nil {
		return fmt.Errorf("set up the cluster: %w%s", err, portInUseHint(err, "cluster-listen"))
	}
	p.log.Cluster = p.cluster
	if err := p.openImages(); err != nil {
		return err
	}
	copies.Sync = p.blobs
	if err := p.openAPI(n, secrets); err != nil {
		return err
	}
	peerMux.Handle("/blobs/", p.blobs.Handler())
	peerMux.Handle(mirror.PeerPrefix, p.mirror.Handler())
	peerMux.Handle("/", p.api.Peer())
	return nil
}

func (p *parts) openImages() error {
	source, err := openBlobSource(p.cfg, p.opts)
	if err != nil {
		return fmt.Errorf("open the blob source: %w", err)
	}
	p.blobs, err = blobsync.New(blobsync.Config{
		Replication: p.cluster.Replication, Rate: int64(p.cfg.ReplicationRate),
		Source: source, StateDisk: p.disks.data.disk, StateSpace: p.disks.data.space, Logger: p.opts.Logger,
		CheckState: func(ctx context.Context) (int64, error) { return p.images.Manifests.Check(ctx) }, // set below
	}, p.disks.store, images.BlobIndex{State: p.state, Log: p.log}, p.cluster)
	if err != nil {
		return fmt.Errorf("set up replication: %w", err)
	}
	p.audit = audit.Open(audit.Config{
		Dir: p.cfg.DataDir, ID: string(p.cluster.ID()), Name: p.cfg.Name, Pulls: p.cfg.AuditPulls,
		Space: p.disks.data.space.Check, Max: p.auditLogBytes(), Logger: p.opts.Logger,
	})
	p.images = images.New(images.Config{
		ID: p.cluster.ID(), State: p.state, Blobs: p.blobs, Log: p.log, FetchManifest: registry.ManifestFetcher(p.self()),
		AuditRetention: p.audit.RecordRetention, Logger: p.opts.Logger,
	})
	p.mirror = mirror.New(mirror.Config{
		State: p.state, Log: p.log, Images: p.images, Blobs: p.blobs, Peers: p.cluster, Dial: p.opts.dialer(),
		Version: p.opts.Version, Logger: p.opts.Logger,
	})
	p.hooks = webhook.New(webhook.Config{
		State: p.state, Log: p.log, Guarded: p.images.Log, Dial: p.opts.dialer(), Version: p.opts.Version,
		Logger: p.opts.Logger,
	})
	return nil
}

func (p *parts) openAPI(n *Node, secrets transport.Secrets) (err error) {
	if p.certs, err = certs.Open(p.certsConfig(secrets)); err != nil {
		return err
	}
	keys, err := auth.NewKeys(secrets.TokenSeeds())
	if err != nil {
		return fmt.Errorf("derive the keys for clients: %w", err)
	}
	p.keys.Store(keys)
	members := admin.RaftCluster{Cluster: p.cluster, Certs: p.certs, Lifecycle: lifecycle{n}}
	if p.api, err = api.New(p.apiConfig(n), p.state, p.blobs, p.images, p.mirror, members); err != nil {
		return fmt.Errorf("set up the API: %w", err)
	}
	return nil
}

// openStorage opens the files of the data directory and returns the cluster's secrets.
func (p *parts) openStorage(n *Node) (transport.Secrets, error) {
	dir, logger := p.cfg.DataDir, p.opts.Logger
	if err := p.disks.open(p.cfg, p.opts, func() { n.end(ErrRestart) }); err != nil {
		return nil, err
	}
	if err := p.prepareJoin(n); err != nil {
		return nil, err
	}
	var err error
	p.state, err = fsm.Open(fsm.Config{
		Path: filepath.Join(dir, datadir.StateFile), Disk: p.disks.data.disk, Fatal: n.end,
		MakeRoom: p.disks.data.space.MakeRoom,
	})
	if err != nil {
		return nil, fmt.Errorf("open the state: %w", err)
	}
	// Deletions make the state grow, and a node that was away for long receives a second copy of it.
	p.disks.data.space.MinReserve = p.state.Size
	nodes, err := p.state.Nodes()
	if err != nil {
		return nil, err
	}
	secrets, err := loadSecrets(p.cfg, len(nodes) > 1)
	if err != nil {
		return nil, err
	}
	warnReadable(p.cfg, logger)
	return secrets, nil
}

// prepareJoin gives up this node's own cluster, if the node was invited or its settings now name other nodes.
func (p *parts) prepareJoin(n *Node) error {
	dir := p.cfg.DataDir
	err := cluster.FinishJoin(dir, p.dropOldData)
	if err != nil || !cluster.WantsOthers(context.Background(), p.clusterConfig(n, nil, nil)) {
		return err
	}
	if err := repair.Dissolve(dir, p.cfg.Access.AdminUser); err != nil {
		return err
	}
	return cluster.FinishJoin(dir, func() error {
		p.opts.Logger.Warn("this node gives up the empty registry that it had founded alone, and joins as a new node",
			"join", p.cfg.Join)
		return p.dropOldData()
	})
}

// dropOldData removes the blobs and the state of the cluster that this node was in before it joined another one.
func (p *parts) dropOldData() error {
	if err := p.disks.store.ReleaseAll(context.Background()); err != nil {
		return fmt.Errorf("remove the old cluster's blobs: %w", err)
	}
	for _, name := range []string{datadir.FormerFile, datadir.StateFile} {
		if err := os.Remove(filepath.Join(p.cfg.DataDir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove the old cluster's state: %w", err)
		}
	}
	return nil
}

// dropFormerState removes the state from before `pier cluster rejoin`, if there is one.
func (p *parts) dropFormerState(ctx context.Context) error {
	if !datadir.HasFormer(p.cfg.DataDir) {
		return nil
	}
	if err := p.cluster.ReadIndex(ctx); err != nil {
		return err
	}
	return repair.DropFormer(p.cfg.DataDir, p.state)
}
