package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/admin"
	"pier/api/audit"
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
	"pier/images/overview"
	"pier/images/propose"
	"pier/images/remote"
	"pier/images/webhook"
)

// open creates the parts from the bottom up and connects them. The caller must call close, even if open fails.
func (p *parts) open(ctx context.Context, n *Node) error {
	secrets, err := p.openStorage(ctx, n)
	if err != nil {
		return err
	}

	// The cluster depends on the proposer, blob replication and the peer handlers, which in turn depend on the cluster.
	// The cluster doesn't use them until it runs, so it gets placeholders here that are filled in below.
	p.proposer = &propose.Proposer{State: p.state.State}
	replicas := new(struct{ *blobsync.Sync })
	peerMux := http.NewServeMux()

	p.records = records.Records{
		State:           p.state.State,
		Log:             propose.AuditedLog{Log: p.proposer},
		Level:           cmp.Or(p.opts.Level, fsm.Level),
		DefaultCapacity: !p.cfg.Capacity.Explicit,
		Booted:          p.dropFormerState,
		BlocksPulls:     func(ctx context.Context) bool { return p.images.FinalizationBlocksPulls(ctx) },
		Outcomes:        &p.outcomes,

		PredatesReplication: p.state.PredatesReplication(),
	}
	p.cluster, err = cluster.New(p.clusterConfig(n, secrets, peerMux), p.state, p.records, replicas)
	if err != nil {
		return fmt.Errorf("set up the cluster: %w%s", err, portInUseHint(err, "cluster-listen"))
	}
	p.proposer.Cluster = p.cluster

	if p.stateRepaired {
		if err := fsm.FinishRepair(p.statePath()); err != nil {
			return err
		}
	}

	if err := p.openBlobs(); err != nil {
		return err
	}
	replicas.Sync = p.blobs

	helpers, err := remote.ParseHelpers(p.cfg.CredentialHelpers)
	if err != nil {
		return fmt.Errorf("credential-helper: %w", err)
	}

	p.openImages(helpers)
	if err := p.openAPI(n, secrets); err != nil {
		return err
	}

	peerMux.Handle("/blobs/", p.blobs.Handler())
	peerMux.Handle(mirror.PeerPrefix, p.mirror.Handler())
	peerMux.Handle("/", p.api.Peer())
	return nil
}

// openBlobs sets up blob replication.
func (p *parts) openBlobs() error {
	source, err := openBlobSource(p.cfg, p.opts)
	if err != nil {
		return fmt.Errorf("open the blob source: %w", err)
	}

	p.bucket = p.newBucket()
	cfg := blobsync.Config{
		Replication: p.cluster.Replication,
		Rate:        int64(p.cfg.ReplicationRate),
		Bucket:      p.bucket,
		Source:      source,
		PeerStats:   &p.peerStats,
		WaitChecked: p.state.WaitChecked,
		VerifyState: p.state.Verify,
		StateDisk:   p.disks.data.disk,
		StateSpace:  p.disks.data.space,
		Logger:      p.opts.Logger,
		CheckState:  p.scrubState,
		Outcomes:    &p.outcomes,

		CollectInterval: p.opts.Hour,
		LargeLayer:      p.opts.LargeLayer,
	}
	index := images.BlobIndex{State: p.state.State, Log: p.proposer}

	p.blobs, err = blobsync.New(cfg, p.disks.store, index, p.cluster)
	if err != nil {
		return fmt.Errorf("set up replication: %w", err)
	}

	p.bucket.Blobs = p.blobs
	return nil
}

// openImages sets up the audit log, the images, the pull-through cache and the webhooks.
func (p *parts) openImages(helpers remote.Helpers) {
	p.audit = audit.Open(audit.Config{
		Dir:      p.cfg.DataDir,
		ID:       string(p.cluster.ID()),
		Name:     p.cfg.Name,
		Pulls:    p.cfg.AuditPulls,
		Space:    p.disks.data.space.Check,
		Max:      auditLogBytes(p.disks.dataSize),
		Outcomes: &p.outcomes,
		Logger:   p.opts.Logger,
	})

	p.images = images.New(images.Config{
		ID:             p.cluster.ID(),
		State:          p.state.State,
		Blobs:          p.blobs,
		Log:            p.proposer,
		FetchManifest:  registry.ManifestFetcher(p.self()),
		RequestPulls:   admin.PullRequester(p.self()),
		AuditRetention: p.audit.RecordRetention,
		Outcomes:       &p.outcomes,
		Hour:           p.opts.Hour,
		Resources:      p.opts.Resources,
		Logger:         p.opts.Logger,
	})
	p.overview = overview.New(p.state.State, p.images, p.opts.Logger)

	p.mirror = mirror.New(mirror.Config{
		State:    p.state.State,
		Log:      p.proposer,
		Images:   p.images,
		Blobs:    p.blobs,
		Peers:    p.cluster,
		Helpers:  helpers,
		Outcomes: &p.outcomes,
		Dial:     p.opts.dialer(),
		Version:  p.opts.Version,
		Logger:   p.opts.Logger,
	})

	p.hooks = webhook.New(webhook.Config{
		State:   p.state.State,
		Log:     p.proposer,
		Guarded: p.images.Log,
		Dial:    p.opts.dialer(),
		Version: p.opts.Version,
		Logger:  p.opts.Logger,
	})
}

// openAPI sets up the TLS certificates, the keys that sign tokens, and the HTTP API.
func (p *parts) openAPI(n *Node, secrets transport.Secrets) error {
	var err error
	p.certs, err = certs.Open(p.certsConfig(p.cfg.Access, secrets))
	if err != nil {
		return err
	}

	keys, err := auth.NewKeys(secrets.TokenSeeds())
	if err != nil {
		return fmt.Errorf("derive the token signing keys: %w", err)
	}
	p.keys.Store(keys)

	members := admin.RaftCluster{Cluster: p.cluster, State: p.state.State, Certs: p.certs, Lifecycle: lifecycle{n}}
	p.api, err = api.New(p.apiConfig(n), p.state.State, p.blobs, p.images, p.mirror, members)
	if err != nil {
		return fmt.Errorf("set up the API: %w", err)
	}

	return nil
}

// openStorage opens the blob store and the replicated state, and returns the cluster secrets.
func (p *parts) openStorage(ctx context.Context, n *Node) (transport.Secrets, error) {
	restart := func() { n.end(ErrRestart) }
	if err := p.disks.open(p.cfg, p.opts, &p.outcomes, restart); err != nil {
		return nil, err
	}

	if err := p.prepareJoin(n); err != nil {
		return nil, err
	}

	if err := p.openState(ctx, n); err != nil {
		return nil, fmt.Errorf("open the state: %w", err)
	}

	p.disks.data.space.MinReserve = p.minReserve
	p.disks.data.space.Borrowed = p.state.CompactionSpace

	nodes, err := p.state.Nodes()
	if err != nil {
		return nil, err
	}

	if err := p.beginCatchUp(len(nodes)); err != nil {
		return nil, err
	}

	// A new node copies the initial secret at each start, because a wrong one may have kept it from joining.
	isNew := len(nodes) == 0 && cluster.IsNew(p.cfg.DataDir)
	if isNew && p.cfg.InitialSecretFile != "" {
		if err := copySecretFile(p.cfg); err != nil {
			return nil, err
		}
	}

	secrets, err := p.loadValidSecrets(len(nodes))
	if err != nil {
		return nil, err
	}
	warnReadable(p.cfg, p.opts.Logger)

	p.secrets.Store(&secrets)
	return secrets, nil
}

// prepareJoin discards this node's single-node cluster if the node is about to join another one, either because it has
// accepted an invite or because --join now names other nodes.
func (p *parts) prepareJoin(n *Node) error {
	dir := p.cfg.DataDir
	if err := cluster.FinishJoin(dir, p.dropOldData); err != nil {
		return err
	}

	if !cluster.WantsOthers(context.Background(), p.clusterConfig(n, nil, nil)) {
		return nil
	}

	if err := repair.Dissolve(dir, p.cfg.Access.AdminUser); err != nil {
		return err
	}

	return cluster.FinishJoin(dir, func() error {
		p.opts.Logger.Warn("this node is discarding its empty single-node cluster, and will join as a new node",
			"join", p.cfg.Join)
		return p.dropOldData()
	})
}

// dropOldData removes the blobs and the state of the cluster that this node was in before it joined another one.
func (p *parts) dropOldData() error {
	// Without a state, there is no old cluster to discard. Any blobs have outlived a lost data directory, and may be the
	// last replicas of their layers. The state is removed last, so an interrupted call is still repeated.
	_, err := os.Stat(filepath.Join(p.cfg.DataDir, datadir.StateFile))
	if errors.Is(err, os.ErrNotExist) && !datadir.HasFormer(p.cfg.DataDir) {
		return nil
	}

	if err := p.disks.store.ReleaseAll(context.Background()); err != nil {
		return fmt.Errorf("remove the old cluster's blobs: %w", err)
	}

	for _, name := range []string{datadir.FormerFile, datadir.StateFile} {
		err := os.Remove(filepath.Join(p.cfg.DataDir, name))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove the old cluster's state: %w", err)
		}
	}

	return nil
}

// dropFormerState removes the old state file that `pier cluster rejoin` set aside, if that file exists.
func (p *parts) dropFormerState(ctx context.Context) error {
	if !datadir.HasFormer(p.cfg.DataDir) {
		return nil
	}

	// Catch up first, because DropFormer compares the former state with what the cluster has now.
	if err := p.cluster.ReadIndex(ctx); err != nil {
		return err
	}

	return repair.DropFormer(p.cfg.DataDir, p.state.State)
}
