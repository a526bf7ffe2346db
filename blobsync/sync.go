package blobsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/cache"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerstats"
)

// These aliases let callers use the store's types without importing package store.
type (
	// Upload is a blob that a client is still sending.
	Upload = store.Upload
	// DamagedError means that the content of a blob doesn't match its digest.
	DamagedError = store.DamagedError
)

// These are the errors that callers can test for with errors.Is. Some of them are re-exported from package store.
var (
	ErrUploadUnknown  = store.ErrUploadUnknown
	ErrUploadBusy     = store.ErrUploadBusy
	ErrOffset         = store.ErrOffset
	ErrDigestMismatch = store.ErrDigestMismatch
	ErrLost           = store.ErrLost
	ErrUnwanted       = errors.New("no repository has this blob")
	ErrNodesFull      = errors.New("too many of the nodes' disks are full or refuse writes")
	ErrNoHolder       = errors.New("no reachable node has this blob")
	ErrNoSecondCopy   = errors.New("no other node could copy this blob")
)

// TooFewReplicasError reports that blobs didn't get enough replicas in time for a push. Replication continues in the
// background, so a retry may succeed.
type TooFewReplicasError struct {
	Digests []digest.Digest
	Need    int // the number of replicas that each blob needs
}

func (e *TooFewReplicasError) Error() string {
	return fmt.Sprintf("there are fewer than %d replicas of %s so far; replication continues, so try again",
		e.Need, english.Plural(len(e.Digests), "blob", ""))
}

// FewHoldersError reports that the cluster refuses pushes because too many of its nodes are cache nodes. See
// placement.Layout.RefusesPushes for the rule.
type FewHoldersError struct {
	Nodes    int // the number of nodes that aren't cache nodes
	Replicas int // the number of such nodes that the cluster needs
}

func (e *FewHoldersError) Error() string {
	if e.Nodes == 0 {
		return "all nodes are caches; restart some without --capacity 0"
	}
	return fmt.Sprintf("the cluster has %s with a capacity, but needs %d; start more nodes without --capacity 0, "+
		"or lower --replicas", english.Plural(e.Nodes, "node", ""), e.Replicas)
}

// LostError reports blobs that no node has, for example after a power failure during a push. The client must upload
// them again.
type LostError struct{ Digests []digest.Digest }

func (e *LostError) Error() string {
	return fmt.Sprintf("%s can't be found on any node; push the image again", english.Plural(len(e.Digests), "blob", ""))
}

// Index is the part of the replicated state that this package needs.
type Index interface {
	// Blob returns the record of a blob, or ErrUnwanted if no repository references it.
	Blob(d digest.Digest) (model.Blob, error)

	// Blobs returns up to n blobs in digest order, starting after the given digest, and reports whether there are more.
	Blobs(after digest.Digest, n int) ([]model.Blob, bool, error)

	// Needed filters blobs down to those that an image references. Deleted images count while they can be restored.
	Needed(blobs []digest.Digest) ([]digest.Digest, error)

	// Uploads returns the blobs that were uploaded after the given Raft log index, and the last index that the list
	// covers. complete is false if the list may have gaps.
	Uploads(after uint64) (blobs []model.Blob, last uint64, complete bool)

	// Removals is like Uploads, for the blobs that have left the state. Some of them may have been uploaded again.
	Removals(after uint64) (blobs []digest.Digest, last uint64, complete bool)

	// Changed returns a channel that is closed when the state next changes.
	Changed() <-chan struct{}

	// Current waits until this node has caught up with the cluster's latest state.
	Current(ctx context.Context) error

	// Drop unlinks a lost blob from every repository where no manifest references it, unless the blob has been uploaded
	// again. Drop returns an error if the blob is referenced by a manifest that hasn't been deleted.
	Drop(ctx context.Context, b model.Blob) error
}

// Peers lists the cluster's nodes, and provides connections to them.
type Peers interface {
	// ID returns this node's ID.
	ID() model.NodeID

	// Nodes returns all nodes, including this one, in a slice that the caller may modify. The slice is empty if the
	// replicated state can't be read.
	Nodes() []model.Node

	// Transport returns a transport that delivers requests to Sync.Handler on other nodes. The host in a request's URL is
	// the ID of the target node.
	Transport() http.RoundTripper
}

// Config configures a Sync. All fields are optional.
type Config struct {
	// Replication returns the cluster's current replication settings, which may change whenever the Index does.
	Replication func() model.Replication

	// Rate limits this node's downloads, in bytes per second. Zero means no limit.
	Rate int64

	// PeerStats is the record of how the other nodes perform. Sync consults it, and adds the results of its transfers.
	PeerStats *peerstats.Table

	// Source is a backup to fall back to when no reachable node has a blob.
	Source Source

	// Bucket takes blobs over from the disks.
	Bucket Bucket

	// LargeLayer is the size in bytes from which every upload is replicated while it is still in progress, even to nodes
	// that may not have to keep it. The default is 64 MiB.
	LargeLayer int64

	// CollectInterval is how often garbage collection removes the files of deleted blobs. The default is an hour.
	CollectInterval time.Duration

	// CheckState checks and repairs this node's copy of the replicated state, and is called once per scrub. It returns
	// the number of faults that it found, and an error if any may remain.
	CheckState func(context.Context) (int64, error)

	// WaitChecked blocks until the state's file is known to be intact, and fails if it isn't. No blob is removed or
	// released before then, because a damaged state could make a needed blob look like garbage.
	WaitChecked func(context.Context) error
	// VerifyState is like WaitChecked, but checks the file again. It precedes the removal of files that the state
	// doesn't list. It defaults to WaitChecked.
	VerifyState func(context.Context) error

	// StateDisk and StateSpace describe the disk that holds the Raft log and the replicated state. A push writes to
	// that disk too. Both fields default to the store's disk.
	StateDisk  *disk.Disk
	StateSpace *disk.Space

	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker

	Logger *slog.Logger
}

func (cfg Config) withDefaults(st *store.Store) Config {
	if cfg.Replication == nil {
		cfg.Replication = func() model.Replication { return model.Replication{} }
	}
	if cfg.Bucket == nil {
		cfg.Bucket = noBucket{}
	}
	if cfg.WaitChecked == nil {
		cfg.WaitChecked = func(context.Context) error { return nil }
	}
	if cfg.VerifyState == nil {
		cfg.VerifyState = cfg.WaitChecked
	}
	if cfg.CheckState == nil {
		cfg.CheckState = func(context.Context) (int64, error) { return 0, nil }
	}

	cfg.CollectInterval = cmp.Or(cfg.CollectInterval, collectInterval)
	cfg.LargeLayer = cmp.Or(cfg.LargeLayer, defaultLargeLayer)
	cfg.PeerStats = cmp.Or(cfg.PeerStats, new(peerstats.Table))
	cfg.StateDisk = cmp.Or(cfg.StateDisk, st.Disk)
	cfg.StateSpace = cmp.Or(cfg.StateSpace, st.Space)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))

	return cfg
}

// Sync replicates blobs between this node's disk and the other nodes. It is the entry point to the package, and most of
// its methods delegate to one of its parts. It is safe for concurrent use.
type Sync struct {
	// Uploads manages the uploads that clients send to this node.
	Uploads *store.Uploads

	*cluster
	fetches   *fetcher
	comparer  *comparer
	surveyor  *surveyor
	missing   *missingBlobs
	surplus   *surplusBlobs
	collector *collector
	scrubber  *scrubber
	referrals referrals

	confirmed cache.LRU[confirmation, time.Time] // when other nodes last confirmed their replicas
	served    atomic.Int64                       // the total number of bytes sent to other nodes

	hits, misses atomic.Int64 // see CacheHits
	// coldReads counts how often ranges of a blob were read from the bucket since the blob was last cached for them.
	coldReads cache.LRU[digest.Digest, int64]
}

const (
	// ensureTimeout is how long a push waits for replicas while replication makes no progress.
	ensureTimeout = 30 * time.Second

	// idleTimeout is how long a request waits for data from another node, a backup or an upstream.
	idleTimeout = 20 * time.Second

	// compareInterval is how often a node checks for missing blobs when the replicated state doesn't change.
	compareInterval = time.Minute

	// collectInterval is the default for Config.CollectInterval.
	collectInterval = time.Hour

	// pageSize is how many blobs are read from the state, or listed in a request to another node, in one batch.
	pageSize = 1000

	// minBackoff is the delay before the first retry of a transfer.
	minBackoff = 250 * time.Millisecond

	// maxBurst is the most bytes by which downloads may briefly get ahead of Config.Rate.
	maxBurst = 4 << 20
)

// New returns a Sync for the blobs in st, and installs the store's hooks. Replication
// doesn't start until Run is called. New fails if cfg.Rate is negative.
func New(cfg Config, st *store.Store, index Index, peers Peers) (*Sync, error) {
	if cfg.Rate < 0 {
		return nil, errors.New("the replication rate can't be negative")
	}

	c := &cluster{cfg: cfg.withDefaults(st), store: st, index: index, peers: peers}
	s := &Sync{
		Uploads:   st.Uploads,
		cluster:   c,
		confirmed: cache.New[confirmation, time.Time](maxConfirmations),
		referrals: referrals{trees: cache.New[digest.Digest, *readerTree](maxReferrals)},
		coldReads: cache.New[digest.Digest, int64](maxColdBlobs),
	}

	s.fetches = &fetcher{
		cluster:      c,
		limit:        NewRateLimit(cfg.Rate),
		fetched:      s.afterDownload,
		largeSlots:   make(chan struct{}, pushSlots),
		smallSlots:   make(chan struct{}, pushSlots),
		sourceFailed: rate.Sometimes{Interval: time.Minute},
		delivered:    cache.New[claim, struct{}](maxDeliveries),
		downloads:    make(map[digest.Digest]*download),
	}
	s.missing = &missingBlobs{
		cluster:    c,
		fetches:    s.fetches,
		displace:   s.displace,
		added:      make(chan struct{}, 1),
		drained:    make(chan struct{}, 1),
		queueLimit: defaultQueueLimit,
		warnings:   rate.Sometimes{First: 10, Interval: time.Minute},
		all:        make(map[digest.Digest]*pending),
	}
	s.surplus = &surplusBlobs{
		cluster: c,
		added:   make(chan struct{}, 1),
		blobs:   make(map[digest.Digest]*surplusBlob),
	}

	s.collector = &collector{cluster: c, lock: make(chan struct{}, 1)}
	s.scrubber = &scrubber{s: s, requested: make(chan struct{}, 1)}
	s.comparer = &comparer{
		cluster: c, fetches: s.fetches, missing: s.missing, surplus: s.surplus, confirmed: s.confirmed,
		requests: make(chan chan struct{}),
	}
	s.surveyor = &surveyor{cluster: c, comparer: s.comparer, missing: s.missing, wanted: make(chan struct{}, 1)}

	st.Cache.Guard(c.cfg.Bucket)
	st.Quarantined = s.refetchDamaged
	st.Uploads.Admit = func(n int64) error {
		return s.awaitSpace(context.Background(), func() error { return st.Accepts(n) })
	}
	s.setUpTailing()

	return s, nil
}

// NewRateLimit returns a limiter for transfers in chunks of up to 256 KiB, or nil if bytesPerSecond is zero.
func NewRateLimit(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond == 0 {
		return nil
	}

	// The limiter rejects requests that exceed its burst, so the burst must cover a full buffer.
	burst := max(min(bytesPerSecond, maxBurst), copyBuffer)
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(burst))
}

// Run does the background work until ctx ends: it downloads missing blobs, releases surplus replicas, collects garbage
// and scrubs the disk. It waits for its goroutines to end, and always returns nil. It must be called only once.
func (s *Sync) Run(ctx context.Context) error {
	s.fetches.start(ctx)
	defer s.fetches.stop()

	var work sync.WaitGroup
	defer work.Wait()

	work.Go(func() { s.missing.run(ctx) })
	work.Go(func() { s.surplus.run(ctx) })
	work.Go(func() { s.collector.run(ctx) })
	work.Go(func() { s.scrubber.run(ctx) })
	work.Go(func() { s.surveyor.run(ctx) })
	s.comparer.run(ctx)

	return nil
}

// afterDownload records a new replica as surplus unless this node must keep it.
func (s *Sync) afterDownload(layout *placement.Layout, b model.Blob) {
	if !s.mustKeep(layout, b) {
		s.comparer.compareOne(layout, b, overdue())
	}
}

// withoutLiveness clears the Up and Votes fields of the nodes in place. These fields don't affect which nodes should
// hold a blob.
func withoutLiveness(nodes []model.Node) []model.Node {
	for i := range nodes {
		nodes[i].Up = false
		nodes[i].Votes = false
	}

	return nodes
}

// needsPartial reports whether the file of an unfinished download is worth keeping. mayHold says whether this node may
// be one of the blob's holders. The caller must hold f.mu.
func (f *fetcher) needsPartial(d digest.Digest, mayHold bool) bool {
	if _, interrupted := f.interrupted[d]; interrupted {
		return true
	}

	// A download may begin before its blob is added to the replicated state.
	running := f.downloads[d]
	if running != nil && running.blob.Since == 0 {
		return true
	}

	if _, err := f.index.Blob(d); errors.Is(err, ErrUnwanted) {
		return false
	}
	if running != nil {
		return true
	}

	_, err := f.store.Stat(d)
	alreadyStored := err == nil

	return mayHold && !alreadyStored
}

// CheckReads returns the error of a blob's file that this node can't read, or nil. It takes at most half a second.
func (s *Sync) CheckReads() error { return s.store.CheckReads() }

// FetchStalls reports whether this node has been trying to download an overdue blob, and is getting nowhere.
func (s *Sync) FetchStalls() bool { return s.missing.stalls() }

// PeerStats returns the record of how the other nodes perform.
func (s *Sync) PeerStats() *peerstats.Table { return s.cfg.PeerStats }

// Lost returns the blobs that this node should hold but that no node has, in no particular order. It omits blobs that
// only deleted images reference.
func (s *Sync) Lost() []digest.Digest { return s.missing.lost() }

// Stats contains one node's blob statistics, for the metrics and the cluster's status. All sizes are in bytes.
type Stats struct {
	// Blobs and Bytes are the number and the total size of the replicas on this disk. They exclude cached blobs, whose
	// total size is CacheBytes.
	Blobs, Bytes, CacheBytes int64

	// Missing and MissingBytes are the number and the total size of the blobs that this node should hold but lacks.
	Missing, MissingBytes int64
	// OldestMissing is the longest time for which any of the missing blobs has been missing.
	OldestMissing time.Duration
	// Overdue is true if a missing blob is neither a new upload, nor known to be lost, nor refused by this disk.
	Overdue bool
	// Wanted is the sum of Blobs and Missing.
	Wanted int64

	// Surplus counts the replicas that this node keeps temporarily, until the blobs have reached the nodes that should
	// hold them.
	Surplus int64
	// Displaced counts the blobs that other nodes keep because this node has no space. They don't count as Missing.
	Displaced int64

	// FetchedBytes is how much this node has downloaded since it started, and ServedBytes is how much it has sent to
	// other nodes.
	FetchedBytes, ServedBytes int64

	// DiskFree is the free space on the disk, including the space that evicting the cache would free.
	DiskFree int64
	// WriteBudget is the current limit on the data that may be waiting to be written to the disk.
	WriteBudget int64
	// Damaged counts the faults that scrubs have found since this node started.
	Damaged int64

	// UploadsOpen counts the uploads that are in progress on this node.
	UploadsOpen int64
	// Tailed describes the uploads that this node has copied while they were in progress on other nodes.
	Tailed TailStats
}

// Stats returns this node's current statistics. It doesn't contact other nodes.
func (s *Sync) Stats() Stats {
	blobs, bytes := s.store.Count()
	cachedBlobs, cachedBytes := s.store.Cache.Count()
	usage, _ := s.store.Space.Usage() // The usage is zero if the disk can't be measured.

	stats := Stats{
		Blobs:        max(blobs-cachedBlobs, 0),
		Bytes:        max(bytes-cachedBytes, 0),
		CacheBytes:   cachedBytes,
		Surplus:      s.surplus.count(),
		FetchedBytes: s.fetches.received.Load(),
		ServedBytes:  s.served.Load(),
		DiskFree:     usage.Free,
		WriteBudget:  s.store.Disk.Load().Limit,
		Damaged:      s.scrubber.damaged.Load(),
		UploadsOpen:  int64(s.store.Uploads.Open()),
		Tailed:       s.fetches.tailed.stats(),
	}

	s.comparer.countDeferred(&stats)
	s.missing.count(&stats)
	stats.Wanted = stats.Blobs + stats.Missing

	return stats
}
