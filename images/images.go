package images

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/outcome"
)

const (
	// maxWaiting is how many calls may wait in the queue of each limits.Pool.
	maxWaiting = 4096

	// uploadIdleTimeout is how long an upload may be idle before it can be canceled to make way for a new upload.
	uploadIdleTimeout = 10 * time.Second

	// maxParsingBytes limits the total size of the manifests that are parsed concurrently. Parsing a manifest takes up
	// to forty times its size in memory.
	maxParsingBytes = 8 << 20

	// memoryPerCheck is how many bytes a node needs for each concurrent check of an image's signatures, scans or
	// layers, which can hold a few MiB.
	memoryPerCheck = 16 << 20

	// changeCost is the minimum number of bytes that a change reserves in the shared.changes pool. It limits each
	// client to 32 changes in the Raft queue, so that one client can't delay the others for long.
	changeCost = 128 << 10
)

// Config holds the dependencies of Images. All fields except RequestPulls, AuditRetention, Hour, Resources and
// Outcomes are required.
type Config struct {
	ID    model.NodeID // the ID of this node
	State *fsm.State
	Blobs *blobsync.Sync
	Log   propose.Log
	// FetchManifest downloads a manifest from another node, to repair a damaged one. It need not verify the digest.
	FetchManifest func(ctx context.Context, from model.NodeID, d digest.Digest) ([]byte, error)
	// RequestPulls makes another node call Leases.ReportPulls. If it is nil, only this node's pulls are gathered.
	RequestPulls func(ctx context.Context, from model.NodeID) error
	// AuditRetention writes the tags that a retention policy has deleted to the audit log.
	AuditRetention func(repo string, tags []string)
	// Hour is the length of a cluster hour, and defaults to an hour. Tests shorten it so that leases expire sooner. The
	// intervals for sweeps and for recording pulls shrink in proportion.
	Hour time.Duration
	// Resources decides how much memory reading reports and inspecting images may take.
	Resources limits.Resources
	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker
	Logger   *slog.Logger
}

// Images groups the services through which a node reads and changes the cluster's images. It is safe for concurrent
// use.
type Images struct {
	Blobs     *Blobs
	Manifests *Manifests
	Leases    *Leases
	// Repositories changes the tags and repositories that are already stored.
	Repositories *Repositories
	// Gate applies the rules to all content that enters or leaves a repository.
	Gate *Gate
	// Signatures enforces signature policies. The Gate consults it for every pull, and before it sets a tag.
	Signatures *Signatures
	// Builds says what a platform borrows from the indexes that list it.
	Builds *Builds
	// Signers manages the public keys that policies can require signatures from.
	Signers *Signers
	// Catalog answers the queries behind lists and web pages.
	Catalog *Catalog
	// Inspector reads the platforms, configurations and attachments of images.
	Inspector *inspect.Reader
	// Reports reads the scan reports, SBOMs and provenance that are attached to images.
	Reports *report.Reader
	// Scans lists the images that scanners should scan.
	Scans *Scans
	// Log lets other packages change the rest of the state, such as users and policies, on behalf of a Caller.
	Log *propose.GuardedLog
	// Parsing limits how many bytes are parsed concurrently. Other CPU-intensive work can share this pool.
	Parsing *limits.Pool

	collector collector
	forecasts limits.Pool // limits how many tags the forecasts hold in memory
}

// shared holds the dependencies that Blobs, Manifests and the other services have in common.
type shared struct {
	id        model.NodeID
	state     *fsm.State
	sync      *blobsync.Sync
	log       *propose.GuardedLog
	gate      *Gate
	inspector *inspect.Reader
	leases    *Leases
	logger    *slog.Logger
	changes   limits.Pool // limits the total cost, in bytes, of the changes that are being proposed
}

// New creates the image services of a node. It starts no goroutines; call Run for the background work.
func New(cfg Config) *Images {
	log, proposeContent := propose.NewGuardedLog(cfg.Log)
	common := &shared{
		id:     cfg.ID,
		state:  cfg.State,
		sync:   cfg.Blobs,
		log:    log,
		logger: cfg.Logger,
		leases: &Leases{
			id:        cfg.ID,
			state:     cfg.State,
			log:       cfg.Log,
			request:   cfg.RequestPulls,
			reporting: make(chan struct{}, 1),
		},
		changes: limits.Pool{Size: 2 * oci.MaxManifest, Queue: maxWaiting, Wait: limits.QueueWait},
	}

	hour := cmp.Or(cfg.Hour, time.Hour)
	common.leases.pulls.resolution = hour / minutesPerHour

	parsing := &limits.Pool{Size: maxParsingBytes, Queue: maxWaiting, Wait: limits.QueueWait}
	manifests := &Manifests{shared: common, parsing: parsing, fetch: cfg.FetchManifest}

	checks := max(cfg.Resources.Part(memoryPerCheck, maxWaiting), 2*inspectionsPerClient)
	manifests.signatures = &Signatures{
		shared:        common,
		manifests:     manifests,
		results:       cache.New[resultKey, bool](limits.CacheSize(maxCached)),
		documents:     cache.New[documentKey, bool](limits.CacheSize(maxRemembered)),
		formats:       cache.New[digest.Digest, inspect.Format](limits.CacheSize(maxRemembered)),
		signedIndexes: cache.New[signedPlatform, digest.Digest](limits.CacheSize(maxRemembered)),
		reading:       limits.Pool{Size: checks, Share: inspectionsPerClient, Queue: maxWaiting, Wait: limits.QueueWait},
		decoding:      limits.Pool{Size: maxParsingBytes / 2, Queue: maxWaiting, Wait: limits.QueueWait},
	}
	common.gate = &Gate{
		shared:         common,
		signatures:     manifests.signatures,
		proposeContent: proposeContent,
		inspections:    limits.Pool{Size: checks, Share: inspectionsPerClient, Queue: maxWaiting, Wait: limits.QueueWait},
		largeImages:    limits.Pool{Size: 1, Queue: maxWaiting, Wait: limits.QueueWait},
		quotaRefusals:  cache.New[oci.Repo, quotaRefusal](maxQuotaRefusals),
	}

	blobs := &Blobs{
		shared: common,
		open:   limits.Pool{Size: maxUploads, Patience: uploadIdleTimeout, Queue: maxWaiting, Wait: limits.QueueWait},

		overflows: cache.New[oci.Repo, overflow](maxOverflows),
	}
	inspector := inspect.NewReader(cfg.State, blobs.OpenIfHeld)
	common.inspector = inspector
	reports := report.NewReader(cfg.State, inspector, blobs.OpenIfHeld, cfg.Resources)
	manifests.scans = &Scans{shared: common, reports: reports}
	common.gate.scans = manifests.scans
	builds := &Builds{state: cfg.State, inspector: inspector, signatures: manifests.signatures, reports: reports}

	return &Images{
		Blobs:        blobs,
		Manifests:    manifests,
		Leases:       common.leases,
		Repositories: &Repositories{shared: common, builds: builds},
		Builds:       builds,
		Gate:         common.gate,
		Signatures:   manifests.signatures,
		Signers:      &Signers{shared: common},
		Catalog:      &Catalog{Records: cfg.State, state: cfg.State, inspector: inspector, builds: builds},
		Inspector:    inspector,
		Reports:      reports,
		Scans:        manifests.scans,
		Log:          common.log,
		Parsing:      parsing,
		forecasts:    limits.Pool{Size: maxForecastTags, Share: maxTagsOfTeam, Queue: maxWaiting, Wait: limits.QueueWait},
		collector: collector{
			state:   cfg.State,
			log:     cfg.Log,
			guarded: common.log,
			leases:  common.leases,
			audit:   cfg.AuditRetention,
			logger:  cfg.Logger,

			builds:     builds,
			outcomes:   cfg.Outcomes,
			hourLength: hour,
		},
	}
}

// Run does the background work until ctx ends. Every node records which images were pulled, and the leader also runs
// garbage collection and applies retention policies. Failures are logged and retried later, so Run always returns nil.
func (i *Images) Run(ctx context.Context) error {
	i.collector.run(ctx)
	return nil
}

// ApplyRetention deletes the tags that retention policies don't keep. On the leader, Run does the same once an hour.
// ApplyRetention returns model.ErrUnavailable if the cluster can't make changes. Other failures in a single repository
// are logged, and counted in the result. That includes the repositories whose rules depend on pulls, as long as a node
// doesn't report its pulls.
func (i *Images) ApplyRetention(ctx context.Context, step Step) (RetentionResult, error) {
	silent, err := i.collector.gatherPulls(ctx)
	if err != nil {
		return RetentionResult{}, err
	}

	run := retentionRun{collector: &i.collector, step: step, silent: silent}
	err = run.apply(ctx)
	return run.total, err
}

// CheckMajority returns ErrNoMajority if this node has been without a leader for so long that a push is unlikely to
// succeed. Every push makes this check, but a handler can call it earlier to fail before it reads the request body.
func (s *shared) CheckMajority(caller propose.Caller) error {
	if err := s.state.Halted(); err != nil {
		return err // Advice about the network would mislead.
	}
	if !caller.Relayed && s.log.Leaderless() >= propose.ElectionTimeout {
		return ErrNoMajority
	}
	return nil
}

// waitTurn waits until the caller may propose a change. Until the permit is released, the change occupies max(cost,
// changeCost) bytes of the changes pool.
func (s *shared) waitTurn(ctx context.Context, caller propose.Caller, cost int64) (*limits.Permit, error) {
	return s.changes.Acquire(ctx, caller.Source, max(cost, changeCost), nil)
}

// propose waits for the caller's turn, and then proposes a small command.
func (s *shared) propose(ctx context.Context, caller propose.Caller, cmd fsm.Command) error {
	turn, err := s.waitTurn(ctx, caller, changeCost)
	if err != nil {
		return err
	}
	defer turn.Release()

	_, err = s.commit(ctx, caller, cmd)
	return err
}

// commit proposes any command, through the Gate if the command adds content.
func (s *shared) commit(ctx context.Context, caller propose.Caller, cmd fsm.Command) (fsm.Result, error) {
	cmd, err := s.restrict(caller, cmd)
	if err != nil {
		return nil, err
	}

	if fsm.TraitsOf(cmd).Has(fsm.AddsContent) {
		return s.gate.ProposeContent(ctx, caller, cmd)
	}
	return s.log.Propose(ctx, caller, cmd)
}
