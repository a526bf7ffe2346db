package certs

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"pier/api/certs/acme"
	"pier/cluster"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// acmeReadTimeout is how long a node without a quorum waits before it answers a challenge from its own state.
const acmeReadTimeout = 5 * time.Second

// ACMEConfig has the settings for ModeACME. Open sets Roots, Node, Gone, Store and Logger of the embedded Config.
type ACMEConfig struct {
	acme.Config
	// CAFile has CA certificates to trust for the ACME server, besides the system's; it may be empty.
	CAFile   string
	NodeName string
	Records  ACMEStore
}

func fromACME(cfg ACMEConfig, logger *slog.Logger) (*acme.Manager, error) {
	cfg.Node = func() string { return cfg.NodeName + " " + string(cfg.Records.Cluster.ID()) }
	cfg.Gone, cfg.Store, cfg.Logger = cfg.Records.Gone, cfg.Records, logger
	if cfg.CAFile != "" {
		pem, err := os.ReadFile(cfg.CAFile)
		if err != nil {
			return nil, fmt.Errorf("acme-ca-file: %w", err)
		}
		if cfg.Roots, err = x509.SystemCertPool(); err != nil {
			cfg.Roots = x509.NewCertPool() // the system has none
		}
		if !cfg.Roots.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("acme-ca-file: %s contains no PEM certificate", cfg.CAFile)
		}
	}
	return acme.New(cfg.Config)
}

// ACMEStore implements acme.Store with documents of the replicated state.
type ACMEStore struct {
	State   *fsm.State
	Log     images.Log
	Cluster *cluster.Cluster
}

// Get returns a document and its generation, which is 0 if there is none.
func (s ACMEStore) Get(name string) ([]byte, uint64, error) {
	doc, _, err := s.State.Document(fsm.KindACME, name)
	return doc.Body, doc.Generation, err
}

// WaitLatest waits a few seconds at most until this node has the latest state.
func (s ACMEStore) WaitLatest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, acmeReadTimeout)
	defer cancel()
	_ = s.Log.Current(ctx)
}

// Put replaces a document, and returns its new generation. The errors are acme.ErrChanged if the document has another
// generation, and model.ErrUnavailable.
func (s ACMEStore) Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error) {
	if !s.Cluster.IsReady() {
		return 0, &model.UnavailableError{Reason: "this node has not joined its cluster yet"}
	}
	doc := fsm.Document{Kind: fsm.KindACME, Name: name, Body: body}
	answer, err := s.Log.Propose(ctx, fsm.PutDocument{Document: doc, Expected: generation})
	if fsm.IsDocumentConflict(err) {
		return 0, acme.ErrChanged
	}
	if err != nil {
		return 0, err
	}
	return answer.(fsm.DocumentAnswer).Generation, nil
}

// Gone reports whether gossip says that a node is down or removed. node is a name and an ID, with a space between them.
// A node that isn't ready doesn't know the others yet.
func (s ACMEStore) Gone(node string) bool {
	fields := strings.Fields(node)
	return len(fields) > 0 && s.Cluster.IsReady() && !s.Cluster.IsUp(model.NodeID(fields[len(fields)-1]))
}
