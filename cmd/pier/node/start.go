package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"pier/api"
	"pier/api/audit"
	"pier/api/registry"
	"pier/blobsync"
	"pier/blobsync/store"
	"pier/cluster"
	"pier/cluster/transport"
	"pier/cmd/pier/backup"
	"pier/fsm"
)

// open opens the parts. The caller closes them, also after an error.
func (p *parts) open(n *Node) error {
	secrets, err := p.openStorage(n)
	if err != nil {
		return err
	}
	peerMux := http.NewServeMux()
	p.cluster, err = cluster.New(p.clusterConfig(n, secrets, peerMux), p.state, records{p}, records{p})
	if err != nil {
		return fmt.Errorf("set up the cluster: %w%s", err, portInUseHint(err, "cluster-listen"))
	}
	p.log = &proposer{cluster: p.cluster, state: p.state, open: make(map[uint64]struct{})}
	source, err := openBlobSource(p.cfg)
	if err != nil {
		return fmt.Errorf("open the blob source: %w", err)
	}
	p.blobs, err = blobsync.New(blobsync.Config{
		Replicas: p.cfg.Replicas, WriteQuorum: p.cfg.WriteQuorum, Rate: int64(p.cfg.ReplicationRate),
		EnsureTimeout: p.opts.Tuning.EnsureTimeout, CompareInterval: p.opts.Tuning.CompareInterval,
		CollectInterval: p.opts.Tuning.Hour, ScrubInterval: p.opts.Tuning.ScrubInterval,
		Source: source, Logger: p.opts.Logger,
		CheckState: func(ctx context.Context) (int64, error) { return p.api.CheckManifests(ctx) }, // p.api is set below
	}, p.store, index{p, registry.BlobIndex{State: p.state}}, peers{p})
	if err != nil {
		return fmt.Errorf("set up replication: %w", err)
	}
	if err := p.useSecrets(secrets); err != nil {
		return fmt.Errorf("derive the keys for clients: %w", err)
	}
	if err := p.tls.open(p); err != nil {
		return err
	}
	p.audit = audit.Open(audit.Config{
		Dir: p.cfg.DataDir, ID: string(p.cluster.ID()), Name: p.cfg.Name, Pulls: p.cfg.AuditPulls,
		Space: p.store.CheckSpace, Max: p.auditLogBytes(), Logger: p.opts.Logger,
	})
	p.api, err = api.New(p.apiConfig(n), p.state, p.blobs, p.log, &control{parts: p, node: n})
	if err != nil {
		return fmt.Errorf("set up the API: %w", err)
	}
	peerMux.Handle("/blobs/", p.blobs.Handler())
	peerMux.Handle("/", p.api.Peer())
	return nil
}

// openBlobSource returns the backup of the setting blob-source, or nil. The backup needn't be reachable yet.
func openBlobSource(cfg Config) (blobsync.Source, error) {
	if cfg.BlobSource == "" {
		return nil, nil
	}
	saved, err := backup.Open(cfg.BlobSource, backup.Options{Identity: cfg.BlobSourceKey})
	return blobSource{saved}, err
}

// openStorage opens the files of the data directory and returns the cluster's secrets.
func (p *parts) openStorage(n *Node) (transport.Secrets, error) {
	dir, logger := p.cfg.DataDir, p.opts.Logger
	var err error
	if p.spare, err = newSpare(dir, logger); err != nil {
		return nil, err
	}
	p.store, err = store.Open(store.Config{
		Dir: dir, Logger: logger, UploadTTL: p.cfg.UploadTTL, Reserve: p.cfg.DiskReserve.Share,
		ReserveBytes: max(p.cfg.DiskReserve.Bytes, p.opts.Tuning.ReserveBytes),
		// Deletions make the state grow, and a node that was away for long receives a second copy of it.
		MinReserve: func() int64 { return p.state.Size() },
	})
	if err != nil {
		return nil, fmt.Errorf("open the blob store: %w", err)
	}
	p.spare.space = p.store.Space
	if err := cluster.FinishJoin(dir, p.dropOldData); err != nil {
		return nil, err
	}
	p.state, err = fsm.Open(fsm.Config{
		Path: filepath.Join(dir, stateFile), Fatal: n.end, MakeRoom: p.spare.makeRoom,
	})
	if err != nil {
		return nil, fmt.Errorf("open the state: %w", err)
	}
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

// dropOldData removes the blobs and the state of the cluster that this node was in before it joined another one.
func (p *parts) dropOldData() error {
	if err := p.store.ReleaseAll(context.Background()); err != nil {
		return fmt.Errorf("remove the old cluster's blobs: %w", err)
	}
	for _, name := range []string{formerFile, stateFile} {
		if err := os.Remove(filepath.Join(p.cfg.DataDir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove the old cluster's state: %w", err)
		}
	}
	return nil
}
