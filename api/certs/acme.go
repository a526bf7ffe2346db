package certs

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"pier/api/certs/acme"
	"pier/cluster"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/cafile"
	"pier/internal/model"
	"pier/internal/peerstats"
)

// acmeReadTimeout limits how long a node waits to catch up with the cluster. After that, a node without a quorum
// answers ACME challenges from its local state.
const acmeReadTimeout = 5 * time.Second

// ACMEConfig holds the settings for ModeACME. Open fills in the Roots, Node, Gone, Store and Logger fields of the
// embedded Config.
type ACMEConfig struct {
	acme.Config
	// CAFile optionally names a PEM file of CAs to trust for the ACME server, in addition to the system's CAs.
	CAFile   string
	NodeName string
	Records  ACMEStore
}

func fromACME(cfg ACMEConfig, logger *slog.Logger) (*acme.Manager, error) {
	cfg.Node = func() string { return cfg.NodeName + " " + string(cfg.Records.Cluster.ID()) }
	cfg.Gone = cfg.Records.Gone
	cfg.Store = cfg.Records
	cfg.Logger = logger

	if cfg.CAFile != "" {
		ca, err := cafile.ReadCA(cfg.CAFile)
		if err != nil {
			return nil, fmt.Errorf("acme-ca-file: %w", err)
		}
		cfg.Roots = cafile.SystemRootsWith(ca)
	}

	return acme.New(cfg.Config)
}

// ACMEStore implements acme.Store by keeping the ACME account and certificates as named documents in the replicated
// state.
type ACMEStore struct {
	State   *fsm.State
	Log     propose.Log
	Cluster *cluster.Cluster
}

// Get returns the named document and its generation (version number) from this node's local state. The generation is 0
// if the document doesn't exist. Get fails only if the state can't be read.
func (s ACMEStore) Get(name string) ([]byte, uint64, error) {
	doc, _, err := s.State.Document(fsm.KindACME, name)
	return doc.Body, doc.Generation, err
}

// WaitLatest waits until this node has caught up with the cluster, but gives up after a few seconds.
func (s ACMEStore) WaitLatest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, acmeReadTimeout)
	defer cancel()
	_ = s.Log.Current(ctx)
}

// Put is a compare-and-swap: it writes a document only if the stored version number equals generation, and returns the
// new generation. It returns acme.ErrChanged if the generations differ, and model.ErrUnavailable if the cluster can't
// accept the write.
func (s ACMEStore) Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error) {
	if !s.Cluster.IsReady() {
		return 0, &model.UnavailableError{Reason: "this node has not joined its cluster yet"}
	}

	doc := fsm.Document{Kind: fsm.KindACME, Name: name, Body: body}
	result, err := s.Log.Propose(ctx, fsm.PutDocument{Document: doc, Expected: generation})
	if fsm.IsDocumentConflict(err) {
		return 0, acme.ErrChanged
	}
	if err != nil {
		return 0, err
	}

	return result.(fsm.DocumentResult).Generation, nil
}

// Gone reports whether a node, given as "NAME ID", is down or has been removed according to gossip. It returns false
// until the local node is ready, because the local node doesn't know its peers before then.
func (s ACMEStore) Gone(node string) bool {
	fields := strings.Fields(node)
	if len(fields) == 0 || !s.Cluster.IsReady() {
		return false
	}

	id := model.NodeID(fields[len(fields)-1])
	return s.Cluster.Health(id) == peerstats.Down
}
