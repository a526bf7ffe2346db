package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// evictInterval is the time between two looks at the free space and the limits.
	evictInterval = 10 * time.Second
	// futileBackoff is how long the evictor rests after it has found too little to evict, unless a download needs room.
	futileBackoff = 10 * time.Minute
	// collectInterval is the time between two garbage collections on a disk that stays low on space.
	collectInterval = time.Minute
)

// evictor removes the layers of the copies that were pulled least recently, if the upstream still has them. Their tags
// and manifests stay, so that a delay still knows what a tag pointed at. An eviction affects all nodes, so it
// happens only when an upstream exceeds its limit, which the leader checks, or when the cluster is out of space.
type evictor struct {
	m      *Mirror
	turn   chan struct{} // full during an eviction
	futile atomic.Bool   // the last eviction for the disk has freed too little

	collected time.Time // when keepFree last removed the files of deleted blobs; guarded by turn
}

func (e *evictor) run(ctx context.Context) {
	restUntil := make(map[string]time.Time) // by upstream, and "" for the disk
	try := func(name string, evict func() error) {
		if time.Now().Before(restUntil[name]) {
			return
		}
		if err := evict(); err != nil && ctx.Err() == nil {
			restUntil[name] = time.Now().Add(futileBackoff)
			e.m.cfg.Logger.Warn("can't evict enough cached layers", "upstream", name, "err", err)
		}
	}
	wait.Every(ctx, evictInterval, func() {
		clients := e.m.settings().clients
		if len(clients) > 0 {
			try("", func() error { return e.keepFree(ctx, 0) })
		}
		for name, c := range clients {
			if c.Limit > 0 && e.m.cfg.Log.Leading() {
				try(name, func() error { return e.keepLimit(ctx, c) })
			}
		}
	})
}

// makeSpace calls keepFree if a blob would bring this disk near its reserve. It returns disk.ErrNoSpace if the blob
// still doesn't fit.
func (e *evictor) makeSpace(ctx context.Context, b model.Blob) error {
	blobs := e.m.cfg.Blobs
	usage, err := blobs.Usage()
	if err != nil || spareBytes(usage) >= b.Size || blobs.IsArriving(b) {
		return nil
	}
	// Without a candidate, each try asks the upstream about all images. A blob that fits doesn't wait for that.
	futile := usage.Fits(b.Size) && e.futile.Load()
	if b.Size < usage.Size-usage.Reserve && !futile {
		_ = e.keepFree(ctx, b.Size) // what counts is whether the blob fits
	}
	if usage, err = blobs.Usage(); err == nil && !usage.Fits(b.Size) && !blobs.IsArriving(b) {
		return disk.ErrNoSpace
	}
	return nil
}

var errNothingToEvict = errors.New("the other layers were copied ahead, or the upstream fails or no longer has them")

// keepFree frees space if this disk would be low on it after size more bytes. It first removes this node's files of
// deleted blobs, and evicts layers only if the cluster as a whole is out of space.
func (e *evictor) keepFree(ctx context.Context, size int64) error {
	release, err := acquire(ctx, e.turn)
	if err != nil {
		return err
	}
	defer release()

	usage, err := e.m.cfg.Blobs.Usage()
	if err != nil || spareBytes(usage) >= size {
		return nil
	}

	extent := e.m.measureShortage(ctx, size)
	if extent == localShortage && time.Since(e.collected) < collectInterval {
		return nil
	}

	usage, err = e.collect(ctx)
	if err != nil || extent == localShortage || spareBytes(usage) >= size {
		return err
	}

	// While other nodes have space, the cache is only given up if that gets this disk above its reserve.
	var least int64
	if size > 0 || extent == quorumShortage {
		least = size + usage.Reserve - usage.Free
	}

	// Free a little more than necessary, so that the next download needs no eviction.
	err = e.evictUntilSpare(ctx, usage, size+usage.Reserve/4, least)
	e.futile.Store(err != nil)
	return err
}

// evictUntilSpare evicts layers until this disk, which now has the given usage, has that many spare bytes.
func (e *evictor) evictUntilSpare(ctx context.Context, usage disk.Usage, spare, least int64) error {
	upstreams := slices.Collect(maps.Values(e.m.settings().clients))

	for spareBytes(usage) < spare {
		evictErr := e.evict(ctx, upstreams, goal{bytes: spare - spareBytes(usage), least: least, onThisDisk: true})
		least = 0

		var err error
		usage, err = e.collect(ctx) // even a failed eviction may have unlinked some layers
		if err != nil || evictErr != nil {
			return cmp.Or(err, evictErr)
		}
	}
	return nil
}

// collect removes this node's files of deleted and evicted blobs, and measures the disk again.
func (e *evictor) collect(ctx context.Context) (disk.Usage, error) {
	e.collected = time.Now()
	if _, err := e.m.cfg.Blobs.Collect(ctx); err != nil {
		return disk.Usage{}, err
	}
	return e.m.cfg.Blobs.Usage()
}

// keepLimit evicts layers while the copies of an upstream are larger than its limit.
func (e *evictor) keepLimit(ctx context.Context, c *client) error {
	for {
		_, _, bytes, err := e.m.size(c.Upstream)
		if err != nil || bytes <= c.Limit {
			return err
		}
		if err := e.evict(ctx, []*client{c}, goal{bytes: bytes - c.Limit}); err != nil {
			return err
		}
	}
}

// candidate is an image that may be evicted.
type candidate struct {
	fsm.StoredImage
	repo  *Repository
	users map[digest.Digest]int // of each blob: the images of the repository that stay
}

// goal says how much an eviction should free.
type goal struct {
	bytes      int64
	least      int64 // if fewer bytes can be freed, evicting them is of no use
	onThisDisk bool  // only images with layers on this node's disk help
}

// evict unlinks layers until it reaches a goal. It returns errNothingToEvict if there are too few, and fsm.ErrHeld
// during a backup, when unlinking frees nothing.
func (e *evictor) evict(ctx context.Context, from []*client, want goal) error {
	if held, err := e.m.cfg.State.IsHeld(); err != nil || held {
		return cmp.Or(err, fsm.ErrHeld)
	}
	e.m.reportPulls(ctx)
	candidates, err := e.candidates(from)
	if err != nil {
		return err
	}

	if want.onThisDisk {
		candidates = slices.DeleteFunc(candidates, func(img candidate) bool {
			return !slices.ContainsFunc(img.Blobs, e.m.cfg.Blobs.Keeps)
		})
	}
	if e.evictableBytes(candidates, want) < want.least {
		return errNothingToEvict
	}

	slices.SortStableFunc(candidates, func(a, b candidate) int { // pulls that were reported together have the same time
		return cmp.Or(a.Used.Compare(b.Used), a.Stored.Compare(b.Stored))
	})
	down := make(map[string]bool)
	for _, img := range candidates {
		if down[img.repo.Upstream()] || len(img.Blobs) == 0 {
			continue
		}
		freed, err := img.evict(ctx)
		if failure, ok := errors.AsType[*remote.Error](err); ok {
			down[failure.Upstream] = failure.Outage
		} else if err != nil {
			return err
		}

		want.bytes -= freed
		if want.bytes <= 0 {
			return nil
		}
	}
	return errNothingToEvict
}

// evictableBytes returns an upper bound for what evicting all candidates contributes to a goal.
func (e *evictor) evictableBytes(candidates []candidate, want goal) int64 {
	var total int64
	seen := make(map[digest.Digest]bool)
	for _, img := range candidates {
		for _, b := range img.Blobs {
			contributes := !want.onThisDisk || e.m.cfg.Blobs.Keeps(b)
			if contributes && !seen[b.Digest] {
				total += b.Size
			}
			seen[b.Digest] = true
		}
	}
	return total
}

// mayEvict reports whether the current settings let Pier evict an upstream's layers from a repository: a pull would
// fetch them again, and no scheduled sync selects them.
func (m *Mirror) mayEvict(upstream string, name fsm.Repo) bool {
	c := m.Repository(name)
	return c != nil && c.Upstream() == upstream && !c.upstream.selects(c.upstream.Ahead, name)
}

func (e *evictor) candidates(from []*client) (all []candidate, err error) {
	for _, c := range from {
		err = errors.Join(err, e.m.eachRepository(c.Upstream, func(info fsm.RepoInfo) error {
			if !e.m.mayEvict(c.Name, info.Name) {
				return nil
			}
			stored, err := e.m.cfg.State.StoredImages(info.Name)
			users := make(map[digest.Digest]int)
			for _, img := range stored {
				for _, b := range img.Blobs {
					users[b.Digest]++
				}
				all = append(all, candidate{img, &Repository{m: e.m, upstream: c, name: info.Name}, users})
			}
			return err
		}))
	}
	return all, err
}

// evict unlinks the blobs that no other image needs, if the upstream has the image. It returns their size.
func (img candidate) evict(ctx context.Context) (freed int64, err error) {
	c := img.repo
	if ok, err := img.isAtUpstream(ctx); !ok {
		return 0, err
	}
	cmd := fsm.EvictBlobs{Upstream: c.Upstream(), Repo: c.name}
	for _, b := range img.Blobs {
		if img.users[b.Digest] > 1 {
			continue
		}
		if _, err := c.upstream.registry.StatBlob(ctx, c.remoteName(), b.Digest); err == remote.ErrNotFound {
			return 0, nil // the upstream can't send the whole image
		} else if err != nil {
			return 0, err
		}
		cmd.Digests, freed = append(cmd.Digests, b.Digest), freed+b.Size
	}
	for _, b := range img.Blobs {
		img.users[b.Digest]--
	}
	if len(cmd.Digests) == 0 || !c.m.mayEvict(c.Upstream(), c.name) { // the settings may have changed meanwhile
		return 0, nil
	}
	if _, err := c.m.cfg.Log.Propose(ctx, cmd); err != nil {
		return 0, err
	}
	c.m.cfg.Logger.Info("evicted the layers of a cached image", "repository", c.name, "digest", img.Digest, "bytes", freed)
	return freed, nil
}

// isAtUpstream reports whether the upstream has the manifest and its tags. Many registries remove an image some time
// after its tag. For the same reason, the old image of a tag stays while its move waits.
func (img candidate) isAtUpstream(ctx context.Context) (bool, error) {
	c := img.repo
	refs := []string{string(img.Digest)}
	for _, tag := range img.Tags {
		refs = append(refs, string(tag))
	}
	for _, ref := range refs {
		if ref == "" {
			continue
		}
		m, err := c.upstream.registry.StatManifest(ctx, c.remoteName(), ref)
		if err == remote.ErrNotFound {
			return false, nil
		}
		if err != nil || c.upstream.Delay > 0 && m.Digest != img.Digest {
			return false, err
		}
	}
	return true, nil
}
