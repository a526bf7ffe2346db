package blobsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
)

// Types of the store that package images needs.
type (
	Upload       = store.Upload
	DamagedError = store.DamagedError
)

// Errors of the store and of the cluster's blobs.
var (
	ErrUploadUnknown  = store.ErrUploadUnknown
	ErrUploadBusy     = store.ErrUploadBusy
	ErrOffset         = store.ErrOffset
	ErrDigestMismatch = store.ErrDigestMismatch
	ErrLost           = store.ErrLost
	ErrUnwanted       = errors.New("no repository has this blob")
	ErrNodesFull      = errors.New("too many of the nodes' disks are full or refuse writes")
	ErrNoHolder       = errors.New("no reachable node has this blob")
)

// ShortError lists blobs that have too few copies yet. Copying continues.
type ShortError struct {
	Digests []digest.Digest
	Need    int // copies that each blob needs
}

func (e *ShortError) Error() string {
	return fmt.Sprintf("there are fewer than %d copies of %s; copying continues, try again",
		e.Need, english.Plural(len(e.Digests), "blob", ""))
}

// FewHoldersError says that too many of the nodes are cache nodes, see placement.Layout.RefusesPushes.
type FewHoldersError struct{ Nodes, Replicas int }

func (e *FewHoldersError) Error() string {
	if e.Nodes == 0 {
		return "all nodes are caches; restart some without --capacity 0"
	}
	return fmt.Sprintf("the cluster has %s with a capacity, but needs %d; start more nodes without --capacity 0, "+
		"or lower --replicas", english.Plural(e.Nodes, "node", ""), e.Replicas)
}

// LostError lists blobs that all nodes say they lack, for example after a power cut. A client must upload them again.
type LostError struct{ Digests []digest.Digest }

func (e *LostError) Error() string {
	return fmt.Sprintf("no node has the bytes of %s", english.Plural(len(e.Digests), "blob", ""))
}

// Index is what blobsync needs from the replicated state.
type Index interface {
	// Blob returns a blob, or ErrUnwanted if no repository has it.
	Blob(d digest.Digest) (model.Blob, error)
	// Blobs lists at most n blobs that follow the digest after, and reports whether there are more.
	Blobs(after digest.Digest, n int) ([]model.Blob, bool, error)
	// Needed returns those of the blobs that an image needs, also a deleted one that can be restored.
	Needed(blobs []digest.Digest) ([]digest.Digest, error)
	// Uploads lists the blobs that were uploaded after one index of the state, up to the index last. complete is false
	// if blobs may be missing from the list.
	Uploads(after uint64) (blobs []model.Blob, last uint64, complete bool)
	// Changed returns a channel that is closed after the next change of the state.
	Changed() <-chan struct{}
	// Current waits until this node has the latest state.
	Current(ctx context.Context) error
	// Drop unlinks a lost blob from repositories where no manifest references it, unless it was uploaded again. It returns
	// an error if a manifest references the blob. Deleted manifests don't count.
	Drop(ctx context.Context, b model.Blob) error
}

// Peers lists the cluster's nodes and reaches them. In a URL for Transport the host is a node's ID.
type Peers interface {
	// ID returns this node's ID.
	ID() model.NodeID
	// Nodes lists the nodes, this one included. The list is empty if the state can't be read. The caller may change it.
	Nodes() []model.Node
	// Transport sends requests to the Handler of other nodes.
	Transport() http.RoundTripper
}

// Config holds the settings. Zero values mean the defaults.
type Config struct {
	// Replication returns the cluster's current settings, which may change whenever the Index does.
	Replication func() model.Replication
	Rate        int64  // bytes per second that this node downloads; 0: no limit
	Source      Source // nil: none
	// LargeLayer is the size from which other nodes copy an upload while it arrives. The default is 64 MiB.
	LargeLayer int64
	// CheckState is called once in each pass of the scrub. It repairs the state. It returns how many faults it found, and
	// an error if some may remain.
	CheckState func(context.Context) (int64, error)
	// StateDisk and StateSpace are the disk of the log and the state, which a push needs too. By default they are those
	// of the store.
	StateDisk  *disk.Disk
	StateSpace *disk.Space
	Logger     *slog.Logger
}

// Sync copies blobs between this disk and the other nodes. It is safe for concurrent use. It has many methods because
// it is this package's whole API; most of them delegate to its fields.
type Sync struct {
	// Uploads are the uploads of this node.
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
	confirmed *lru.Cache[confirmation, time.Time]
	served    atomic.Int64 // bytes to other nodes
}

const (
	// ensureTimeout is how long a push waits for copies while no bytes of its blobs arrive.
	ensureTimeout = 30 * time.Second
	// idleTimeout is how long another node or the source may send nothing.
	idleTimeout = 20 * time.Second
	// compareInterval is the time between comparisons of the state's blobs with those on this disk.
	compareInterval = time.Minute
	// collectInterval is the time between removals of the files of deleted blobs.
	collectInterval = time.Hour

	pageSize   = 1000
	minBackoff = 250 * time.Millisecond
	maxBackoff = 30 * time.Second
	// maxEnsureBackoff replaces maxBackoff while a push waits for copies.
	maxEnsureBackoff = 4 * time.Second
)

// New returns a Sync that does nothing until Run.
func New(cfg Config, st *store.Store, index Index, peers Peers) (*Sync, error) {
	if cfg.Rate < 0 {
		return nil, errors.New("the replication rate can't be negative")
	}
	if cfg.Replication == nil {
		cfg.Replication = func() model.Replication { return model.Replication{} }
	}
	if cfg.CheckState == nil {
		cfg.CheckState = func(context.Context) (int64, error) { return 0, nil }
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.StateDisk, cfg.StateSpace = cmp.Or(cfg.StateDisk, st.Disk), cmp.Or(cfg.StateSpace, st.Space)
	c := &cluster{cfg: cfg, store: st, index: index, peers: peers}
	confirmed, err := lru.New[confirmation, time.Time](maxConfirmations)
	if err != nil {
		return nil, err
	}
	trees, err := lru.New[digest.Digest, *readerTree](maxReferrals)
	if err != nil {
		return nil, err
	}
	s := &Sync{Uploads: st.Uploads, cluster: c, confirmed: confirmed, referrals: referrals{trees: trees}}
	s.fetches = &fetcher{
		cluster: c, fetched: s.afterDownload, largeSlots: make(chan struct{}, pushSlots),
		smallSlots: make(chan struct{}, pushSlots),
		downloads:  make(map[digest.Digest]*download), sourceFailed: rate.Sometimes{Interval: time.Minute},
	}
	if cfg.Rate > 0 {
		s.fetches.limit = rate.NewLimiter(rate.Limit(cfg.Rate), max(int(min(cfg.Rate, 4<<20)), copyBuffer))
	}
	s.missing = &missingBlobs{
		cluster: c, fetches: s.fetches, displace: s.displace, added: make(chan struct{}, 1),
		all: make(map[digest.Digest]*pending), warnings: rate.Sometimes{First: 10, Interval: time.Minute},
	}
	s.surplus = &surplusBlobs{cluster: c, added: make(chan struct{}, 1), blobs: make(map[digest.Digest]*surplusBlob)}
	s.collector = &collector{cluster: c, lock: make(chan struct{}, 1)}
	s.scrubber = &scrubber{s: s, requested: make(chan struct{}, 1)}
	s.comparer = &comparer{Sync: s}
	s.surveyor = &surveyor{Sync: s, wanted: make(chan struct{}, 1)}
	st.Quarantined = s.refetchDamaged
	s.setUpTailing()
	return s, nil
}

// Run follows the state and downloads missing blobs until ctx ends. It may be called once, and leaves no goroutine.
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

// afterDownload notes a new copy as surplus if only other nodes should hold it.
func (s *Sync) afterDownload(layout *placement.Layout, b model.Blob) {
	if !layout.Holds(s.peers.ID(), b.Digest) {
		s.compareOne(layout, b, overdue())
	}
}

// withoutLiveness clears Up and Votes in all nodes, since they have no influence on which nodes should hold a blob.
func withoutLiveness(nodes []model.Node) []model.Node {
	for i := range nodes {
		nodes[i].Up, nodes[i].Votes = false, false
	}
	return nodes
}

// dropUnwantedFetches removes unfinished downloads of blobs that no repository has any more. It also removes those of
// blobs that this node has or shouldn't hold, unless they are still running.
func (s *Sync) dropUnwantedFetches() {
	nodes := s.peers.Nodes()
	for i := range nodes {
		nodes[i].Away, nodes[i].Draining = false, false // this node will soon hold its blobs again
	}
	layout := s.layoutOf(nodes)
	s.fetches.mu.Lock()
	defer s.fetches.mu.Unlock()
	maps.DeleteFunc(s.fetches.interrupted, func(_ digest.Digest, at time.Time) bool { return time.Since(at) > resumeTime })
	err := s.store.Partials.Remove(func(d digest.Digest) bool {
		_, err := s.index.Blob(d)
		_, absent := s.store.Stat(d)
		placed := len(nodes) == 0 || layout.Holds(s.peers.ID(), d)
		running := s.fetches.downloads[d]
		_, interrupted := s.fetches.interrupted[d]
		return interrupted || running != nil && running.blob.Since == 0 || // its link may follow
			!errors.Is(err, ErrUnwanted) && (running != nil || placed && absent != nil)
	})
	if err != nil {
		s.cfg.Logger.Warn("can't remove unfinished downloads", "err", err)
	}
}

// Lost lists the blobs that this node should hold and no node has.
func (s *Sync) Lost() []digest.Digest { return s.missing.lost() }

// Stats are numbers for metrics and status.
type Stats struct {
	// Blobs and Bytes count the blobs on this disk, and Missing those that this node should hold and lacks. Wanted is
	// Blobs plus Missing. FetchedBytes and ServedBytes count the bytes from and to other nodes since this node started.
	Blobs, Bytes, Wanted, Missing, FetchedBytes, ServedBytes int64
	// MissingBytes is the size of the missing blobs. Surplus counts the blobs that wait here until their holders have
	// them. Displaced counts the blobs that other nodes keep because this node has no room; they aren't Missing.
	// CacheBytes is the size of the cached blobs, which Blobs and Bytes leave out.
	MissingBytes, Surplus, Displaced, CacheBytes int64
	// OldestMissing is how long the oldest missing blob has been missing.
	OldestMissing time.Duration
	// DiskFree is in bytes, and includes CacheBytes. Damaged counts the faults that the scrub has found since this node
	// started.
	DiskFree, UploadsOpen, Damaged int64
	// WriteBudget is the limit of the disk's budget, in bytes.
	WriteBudget int64
	Followed    FollowStats
}

// Stats returns the current numbers.
func (s *Sync) Stats() Stats {
	out := Stats{
		FetchedBytes: s.fetches.received.Load(), ServedBytes: s.served.Load(),
		UploadsOpen: int64(s.store.Uploads.Open()), Damaged: s.scrubber.damaged.Load(),
	}
	out.Followed = s.fetches.tailed.stats()
	blobs, bytes := s.store.Count()
	cached, cacheBytes := s.store.Cache.Count()
	out.Blobs, out.Bytes, out.CacheBytes = max(blobs-cached, 0), max(bytes-cacheBytes, 0), cacheBytes
	usage, _ := s.store.Space.Usage() // zero if the disk can't be measured
	out.DiskFree, out.WriteBudget = usage.Free, s.store.Disk.Load().Limit
	out.Surplus = s.surplus.count()
	s.missing.count(&out)
	out.Wanted = out.Blobs + out.Missing
	return out
}
