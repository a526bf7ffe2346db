package images

import (
	"context"
	"log/slog"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/limits"
	"pier/internal/model"
)

const (
	// maxWaiting is how many calls may wait in each queue.
	maxWaiting = 4096
	// uploadIdleTimeout is how long an upload may wait for its next request before another upload can take its place.
	uploadIdleTimeout = 10 * time.Second
	// maxParsingBytes is how many bytes of manifests are parsed at a time. Parsing takes up to forty times their size.
	maxParsingBytes = 8 << 20
	// changeCost is the minimum cost of a change in the pool shared.changes, in bytes. This limits one client to 32
	// changes in the Raft log's queue, where the changes of other clients wait behind them.
	changeCost = 128 << 10
)

// Config has the parts of a node that Images uses. All fields but AuditRetention must be set.
type Config struct {
	ID    model.NodeID // of this node
	State *fsm.State
	Blobs *blobsync.Sync
	Log   Log
	// FetchManifest returns another node's copy of a manifest. Images checks its digest.
	FetchManifest func(ctx context.Context, from model.NodeID, repo fsm.Repo, d digest.Digest) ([]byte, error)
	// AuditRetention records the tags that a retention policy has deleted.
	AuditRetention func(repo string, tags []string)
	Logger         *slog.Logger
}

// Images is the cluster's images, as one node serves them. It is safe for concurrent use.
type Images struct {
	Blobs     *Blobs
	Manifests *Manifests
	Leases    *Leases
	// Signatures verifies signatures. Manifests asks it about each pull and each tag.
	Signatures *Signatures
	// Signers manages the public keys that policies can require signatures from.
	Signers *Signers
	// Catalog answers the queries behind lists and pages.
	Catalog *Catalog
	// Inspector reads the platforms, configurations and attachments of images.
	Inspector *inspect.Reader
	// Reports reads what is attached to images.
	Reports *report.Reader
	// Log reads and changes the rest of the state for a Caller, such as users and policies.
	Log *GuardedLog
	// Parsing limits how many bytes are parsed at a time. Other work that keeps a core busy can share it.
	Parsing *limits.Pool

	collector collector
}

// shared is what the parts of Images have in common.
type shared struct {
	id      model.NodeID
	state   *fsm.State
	sync    *blobsync.Sync
	log     *GuardedLog
	leases  *Leases
	logger  *slog.Logger
	changes limits.Pool // bytes of changes on their way into the Raft log
}

// New returns the images of a node. Only Run starts goroutines.
func New(cfg Config) *Images {
	s := &shared{
		id: cfg.ID, state: cfg.State, sync: cfg.Blobs, log: NewGuardedLog(cfg.Log), logger: cfg.Logger,
		leases:  &Leases{state: cfg.State, log: cfg.Log, reporting: make(chan struct{}, 1)},
		changes: limits.Pool{Size: 2 * fsm.MaxManifest, Queue: maxWaiting, Wait: limits.QueueWait},
	}
	parsing := &limits.Pool{Size: maxParsingBytes, Queue: maxWaiting, Wait: limits.QueueWait}
	manifests := &Manifests{shared: s, parsing: parsing, fetch: cfg.FetchManifest}
	results, _ := lru.New[resultKey, bool](maxCached) // fails only for a size below 1
	manifests.signatures = &Signatures{shared: s, manifests: manifests, results: results}

	blobs := &Blobs{
		shared: s,
		open:   limits.Pool{Size: maxUploads, Patience: uploadIdleTimeout, Queue: maxWaiting, Wait: limits.QueueWait},
	}
	inspector := inspect.NewReader(cfg.State, blobs.OpenIfHeld)

	return &Images{
		Blobs:      blobs,
		Manifests:  manifests,
		Leases:     s.leases,
		Signatures: manifests.signatures,
		Signers:    &Signers{shared: s},
		Catalog:    &Catalog{state: cfg.State, inspector: inspector},
		Inspector:  inspector,
		Reports:    report.NewReader(cfg.State, blobs.OpenIfHeld),
		Log:        s.log,
		Parsing:    parsing,
		collector: collector{
			state: cfg.State, log: cfg.Log, leases: s.leases, audit: cfg.AuditRetention, logger: cfg.Logger,
		},
	}
}

// Run reports pulls until ctx ends. While this node leads, it also sweeps and applies retention policies. It logs
// failures, tries again later, and returns nil.
func (i *Images) Run(ctx context.Context) error {
	i.collector.run(ctx)
	return nil
}

// ApplyRetention deletes the tags that retention policies don't keep, which Run does once an hour on the leader. It
// returns model.ErrUnavailable if the cluster can't make changes, and only logs the failures of single repositories.
func (i *Images) ApplyRetention(ctx context.Context) error { return i.collector.applyRetention(ctx) }

// CheckMajority returns ErrNoMajority if a push couldn't be finished. Each push checks that. A caller can ask earlier,
// before it receives the bytes.
func (s *shared) CheckMajority(caller Caller) error {
	if !caller.Relayed && s.log.log.Leaderless() >= maxLeaderless {
		return ErrNoMajority
	}
	return nil
}

// maxLeaderless is how long a node may be without a leader before it refuses pushes. Until then pushes wait, since most
// outages are shorter.
const maxLeaderless = 10 * time.Second

// waitTurn waits until the caller may make a change, which counts as cost bytes until the lease is released.
func (s *shared) waitTurn(ctx context.Context, caller Caller, cost int64) (*limits.Permit, error) {
	return s.changes.Acquire(ctx, caller.Source, max(cost, changeCost), nil)
}

// propose waits for the caller's turn, and then proposes a command.
func (s *shared) propose(ctx context.Context, caller Caller, cost int64, cmd fsm.Command) error {
	_, err := s.proposeForResult(ctx, caller, cost, cmd)
	return err
}

// proposeForResult is like propose, but also returns the result of the command.
func (s *shared) proposeForResult(ctx context.Context, caller Caller, cost int64, cmd fsm.Command) (fsm.Answer, error) {
	turn, err := s.waitTurn(ctx, caller, cost)
	if err != nil {
		return nil, err
	}
	defer turn.Release()

	return s.log.Propose(ctx, caller, cmd)
}
