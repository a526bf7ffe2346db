package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// evictPause is the time between two looks at the free space and the limits.
	evictPause = 10 * time.Second
	// futilePause is how long the evictor rests after it has found too little to evict, unless a download needs room.
	futilePause = 10 * time.Minute
)

// evictor removes the layers of the copies that were pulled least recently, if the upstream still has them. Their tags
// and manifests stay, so that a delay still knows what a tag pointed at. Each node makes room on its own disk, and the
// leader keeps the limits of upstreams.
type evictor struct {
	m      *Mirror
	turn   chan struct{} // full during an eviction
	futile atomic.Bool   // the last eviction for the disk has freed too little
}

func (e *evictor) run(ctx context.Context) {
	restUntil := make(map[string]time.Time) // by upstream, and "" for the disk
	try := func(name string, evict func() error) {
		if time.Now().Before(restUntil[name]) {
			return
		}
		if err := evict(); err != nil && ctx.Err() == nil {
			restUntil[name] = time.Now().Add(futilePause)
			e.m.cfg.Logger.Warn("can't evict enough cached layers", "upstream", name, "err", err)
		}
	}
	wait.Every(ctx, evictPause, func() {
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

// makeRoom evicts layers if a blob would bring this disk near its reserve. It returns disk.ErrNoSpace if the blob still
// doesn't fit.
func (e *evictor) makeRoom(ctx context.Context, b model.Blob) error {
	blobs := e.m.cfg.Blobs
	usage, err := blobs.Usage()
	if err != nil || usage.Fits(b.Size+usage.Reserve/4) || blobs.IsArriving(b) {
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

// keepFree evicts layers if less than a quarter of the reserve is free above it after size more bytes. It then frees
// half of the reserve, so that it needn't run again at once.
func (e *evictor) keepFree(ctx context.Context, size int64) error {
	release, err := acquire(ctx, e.turn)
	if err != nil {
		return err
	}
	defer release()
	usage, err := e.m.cfg.Blobs.Usage()
	if err != nil || usage.Fits(size+usage.Reserve/4) {
		return nil
	}
	least := size + usage.Reserve - usage.Free // evicting less than this is of no use to the blob
	if size == 0 {
		least = 0
	}
	size += usage.Reserve / 2
	var all []*client
	for _, c := range e.m.settings().clients {
		all = append(all, c)
	}
	for short := error(nil); ; {
		if _, err := e.m.cfg.Blobs.Collect(ctx); err != nil {
			return err
		}
		if usage, err = e.m.cfg.Blobs.Usage(); err != nil || usage.Fits(size) || short != nil {
			e.futile.Store(short != nil)
			return cmp.Or(err, short)
		}
		short, least = e.evict(ctx, all, size+usage.Reserve-usage.Free, least), 0
	}
}

// keepLimit evicts layers while the copies of an upstream are larger than its limit.
func (e *evictor) keepLimit(ctx context.Context, c *client) error {
	for {
		_, _, bytes, err := e.m.size(c.Upstream)
		if err != nil || bytes <= c.Limit {
			return err
		}
		if err := e.evict(ctx, []*client{c}, bytes-c.Limit, 0); err != nil {
			return err
		}
	}
}

// candidate is an image that may be evicted.
type candidate struct {
	fsm.StoredImage
	copy  *Copy
	users map[digest.Digest]int // of each blob: the images of the repository that stay
}

// evict unlinks layers of at least that many bytes. It returns errNothingToEvict if there are fewer, and then unlinks
// none if there are fewer than least. It returns fsm.ErrHeld during a backup, when unlinking frees nothing.
func (e *evictor) evict(ctx context.Context, from []*client, bytes, least int64) error {
	if held, err := e.m.cfg.State.IsHeld(); err != nil || held {
		return cmp.Or(err, fsm.ErrHeld)
	}
	e.m.reportPulls(ctx)
	candidates, err := e.candidates(from)
	if err != nil {
		return err
	}
	counted := make(map[digest.Digest]bool)
	for _, img := range candidates {
		for _, b := range img.Blobs {
			if !counted[b.Digest] {
				least, counted[b.Digest] = least-b.Size, true
			}
		}
	}
	if least > 0 {
		return errNothingToEvict
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { // pulls that were reported together have the same time
		return cmp.Or(a.Used.Compare(b.Used), a.Stored.Compare(b.Stored))
	})
	down := make(map[string]bool)
	for _, img := range candidates {
		if down[img.copy.Upstream()] || len(img.Blobs) == 0 {
			continue
		}
		freed, err := img.evict(ctx)
		if failure, ok := errors.AsType[*Error](err); ok {
			down[failure.Upstream] = failure.general
		} else if err != nil {
			return err
		}
		if bytes -= freed; bytes <= 0 {
			return nil
		}
	}
	return errNothingToEvict
}

func (e *evictor) candidates(from []*client) (all []candidate, err error) {
	for _, c := range from {
		err = errors.Join(err, e.m.eachRepository(c.Upstream, func(info fsm.RepoInfo) error {
			if info.Upstream != c.Name || c.selects(c.Ahead, info.Name) {
				return nil
			}
			stored, err := e.m.cfg.State.StoredImages(info.Name)
			users := make(map[digest.Digest]int)
			for _, img := range stored {
				for _, b := range img.Blobs {
					users[b.Digest]++
				}
				all = append(all, candidate{img, &Copy{m: e.m, upstream: c, name: info.Name}, users})
			}
			return err
		}))
	}
	return all, err
}

// evict unlinks the blobs that no other image needs, if the upstream has the image. It returns their size.
func (img candidate) evict(ctx context.Context) (freed int64, err error) {
	c := img.copy
	if ok, err := img.isAtUpstream(ctx); !ok {
		return 0, err
	}
	cmd := fsm.EvictBlobs{Upstream: c.Upstream(), Repo: c.name}
	for _, b := range img.Blobs {
		if img.users[b.Digest] > 1 {
			continue
		}
		if _, err := c.upstream.statBlob(ctx, c.name, b.Digest); err == errNotFound {
			return 0, nil // the upstream can't send the whole image
		} else if err != nil {
			return 0, err
		}
		cmd.Digests, freed = append(cmd.Digests, b.Digest), freed+b.Size
	}
	for _, b := range img.Blobs {
		img.users[b.Digest]--
	}
	if len(cmd.Digests) == 0 {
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
	c := img.copy
	refs := []string{string(img.Digest)}
	for _, tag := range img.Tags {
		refs = append(refs, string(tag))
	}
	for _, ref := range refs {
		if ref == "" {
			continue
		}
		m, err := c.upstream.statManifest(ctx, c.name, ref)
		if err == errNotFound {
			return false, nil
		}
		if err != nil || c.upstream.Delay > 0 && m.Digest != img.Digest {
			return false, err
		}
	}
	return true, nil
}
