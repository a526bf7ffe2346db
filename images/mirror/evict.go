package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/outcome"
	"pier/internal/wait"
)

const (
	// evictInterval is the time between two checks of the free space and the size limits.
	evictInterval = 10 * time.Second
	// futileBackoff is how long the evictor backs off after it has found too little to evict. A download that needs
	// space doesn't wait for the backoff.
	futileBackoff = 10 * time.Minute
	// goneMemory is how long the evictor doesn't ask again about an image that the upstream no longer has.
	goneMemory = 24 * time.Hour
	// collectInterval is the time between two garbage collections on a disk that stays low on space.
	collectInterval = time.Minute
)

// evictor removes the layers of the least recently pulled images from the pull-through cache, provided that the
// upstream still has them. Tags and manifests stay, so that the delay of tag updates keeps working. An eviction affects
// all nodes, so it happens only when an upstream exceeds its size limit, when a quota is full, or when the cluster is
// out of space.
type evictor struct {
	m      *Mirror
	lock   *semaphore.Weighted // held by keepFree
	futile atomic.Bool         // The last eviction for this disk freed too little space.
	// hasGarbage is set if some node has evicted layers whose files may still be on this disk.
	hasGarbage atomic.Bool
	// collectedIndex is the log index up to which removeGarbage has removed the files of deleted blobs, or 0.
	collectedIndex atomic.Uint64

	collected time.Time // when keepFree last removed the files of deleted blobs; guarded by lock
}

// run watches this node's free space until ctx ends. On the leader, it also enforces quotas and the size limits of the
// upstreams.
func (e *evictor) run(ctx context.Context) {
	// A budget has the name of an upstream, the pattern of a policy, or neither if it is the disk.
	type budget struct{ upstream, policy string }

	type failure struct {
		err     error
		retryAt time.Time
	}

	failures := make(map[budget]failure)
	var fault error // the first unexpected error of the current round

	attempt := func(b budget, evict func() error) {
		if !time.Now().Before(failures[b].retryAt) {
			delete(failures, b)

			if err := evict(); err != nil && ctx.Err() == nil {
				failures[b] = failure{err: err, retryAt: time.Now().Add(futileBackoff)}
				e.m.cfg.Logger.Warn("can't evict enough cached layers", "upstream", b.upstream, "policy", b.policy, "err", err)
			}
		}

		if err := failures[b].err; !errors.Is(err, errNothingToEvict) && !errors.Is(err, fsm.ErrHeld) {
			fault = cmp.Or(fault, err)
		}
	}

	wait.Every(ctx, evictInterval, func() {
		fault = nil
		defer func() { e.m.cfg.Outcomes.Job(outcome.Eviction, fault) }()

		clients := e.m.settings().clients
		if len(clients) == 0 {
			return
		}

		if e.hasGarbage.Swap(false) {
			_ = e.removeGarbage(ctx) // After a failure, the regular garbage collection removes the files.
		}

		attempt(budget{}, func() error { return e.keepFree(ctx, 0, nil) })
		if !e.m.cfg.Log.Leading() {
			return
		}

		for name, c := range clients {
			if c.Limit > 0 {
				attempt(budget{upstream: name}, func() error { return e.keepLimit(ctx, c) })
			}
		}

		for _, lacking := range e.m.quotas.exceeded() {
			attempt(budget{policy: lacking.policy.Key()}, func() error { return e.m.quotas.evict(ctx, lacking, addition{}) })
		}
	})
}

// announceGarbage makes all nodes remove the files of evicted layers soon. Otherwise clients could fill the disks by
// pulling many times a quota's worth of layers between two garbage collections.
func (e *evictor) announceGarbage(ctx context.Context) {
	e.hasGarbage.Store(true)
	askPeers[any](ctx, e.m, e.m.cfg.Peers.Nodes(), "evicted")
}

// makeSpaceForState is like makeSpace, for manifests and tags. All nodes store those, so it returns disk.ErrNoSpace
// only if the other nodes can't accept pushes without this one.
func (e *evictor) makeSpaceForState(ctx context.Context, size int64) error {
	fits := func() bool {
		usage, err := e.m.cfg.Blobs.Usage()
		return err != nil || leavesSpaceForPushes(usage, size)
	}
	if fits() || e.m.measureShortage(ctx, size) == localShortage {
		return nil
	}

	_ = e.keepFree(ctx, size, nil) // All that matters is whether the bytes fit afterwards.
	if !fits() {
		return disk.ErrNoSpace
	}
	return nil
}

// makeSpace tries to free space if downloading a blob would bring this disk close to its reserve. It returns
// disk.ErrNoSpace if the blob still doesn't fit.
func (e *evictor) makeSpace(ctx context.Context, repo oci.Repo, b model.Blob) error {
	blobs := e.m.cfg.Blobs
	usage, err := blobs.Usage()
	if err != nil || spareBytes(usage) >= b.Size || blobs.IsArriving(b) {
		return nil
	}

	// When nothing can be evicted, each attempt queries the upstream about every image. A blob that fits anyway
	// shouldn't wait for that.
	futile := leavesSpaceForPushes(usage, b.Size) && e.futile.Load()
	couldEverFit := b.Size < usage.Size-usage.Reserve
	if couldEverFit && !futile {
		_ = e.keepFree(ctx, b.Size, e.imageOf(repo, b.Digest)) // All that matters is whether the blob fits afterwards.
	}

	usage, err = blobs.Usage()
	if err == nil && !leavesSpaceForPushes(usage, b.Size) && !blobs.IsArriving(b) {
		return disk.ErrNoSpace
	}
	return nil
}

var errNothingToEvict = errors.New(
	"the remaining layers belong to reports or a scheduled sync, or their upstream is down or no longer has them")

// keepFree frees space if storing size more bytes would leave this disk low on space. It first removes this node's
// files of deleted blobs, and evicts layers only if the cluster as a whole is out of space. Unless spares is nil, it
// selects images that must not be evicted.
func (e *evictor) keepFree(ctx context.Context, size int64, spares func(candidate) bool) error {
	if err := e.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer e.lock.Release(1)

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

	// While other nodes have space, evict cached layers only if doing so raises this disk's free space above its
	// reserve.
	want := goal{onThisDisk: true, spares: spares}
	if size > 0 || extent == quorumShortage {
		want.least = size + usage.Reserve - usage.Free
	}

	// Free a little more than necessary, so that the next download needs no eviction.
	err = e.evictUntilSpare(ctx, usage, size+usage.Reserve/4, want)
	e.futile.Store(err != nil)
	return err
}

// evictUntilSpare evicts layers until this disk has the given number of spare bytes. usage is the disk's current usage.
// The goal says what may be evicted; its number of bytes is computed anew for each round.
func (e *evictor) evictUntilSpare(ctx context.Context, usage disk.Usage, spare int64, want goal) error {
	upstreams := slices.Collect(maps.Values(e.m.settings().clients))

	for spareBytes(usage) < spare {
		want.bytes = spare - spareBytes(usage)
		evictErr := e.evict(ctx, upstreams, want)
		want.least = 0

		var err error
		usage, err = e.collect(ctx) // Even a failed eviction may have unlinked some layers.
		if err != nil {
			return err
		}
		if evictErr != nil {
			return evictErr
		}
	}
	return nil
}

// collect removes this node's files of deleted and evicted blobs, and measures the disk again.
func (e *evictor) collect(ctx context.Context) (disk.Usage, error) {
	e.collected = time.Now()
	if err := e.removeGarbage(ctx); err != nil {
		return disk.Usage{}, err
	}
	return e.m.cfg.Blobs.Usage()
}

// removeGarbage removes this node's files of the blobs that have left the state since its last successful call. The
// first call walks all files, so that no layer is evicted while garbage from before the node's start takes up space.
func (e *evictor) removeGarbage(ctx context.Context) error {
	applied := e.m.cfg.State.AppliedIndex()
	if _, err := e.m.cfg.Blobs.CollectSince(ctx, e.collectedIndex.Load()); err != nil {
		return err
	}

	e.collectedIndex.Store(applied)
	return nil
}

// keepLimit evicts layers until an upstream's mirrored repositories fit within its size limit. It tries to free another
// tenth, because each round examines all images.
func (e *evictor) keepLimit(ctx context.Context, c *client) error {
	var evictErr error
	for {
		stored, err := e.m.measure(c.Upstream)
		if err != nil || stored.bytes <= c.Limit {
			return err
		}
		if evictErr != nil {
			return evictErr
		}

		evictErr = e.evict(ctx, []*client{c}, goal{bytes: stored.bytes - c.Limit + c.Limit/10})
	}
}

// candidate is an image that may be evicted.
type candidate struct {
	fsm.StoredImage
	repo  *Repository
	inUse bool
	// users counts, for each blob, how many of the repository's remaining images use it. The candidates of one repository
	// share this map.
	users map[digest.Digest]int
}

// goal says how much an eviction should free.
type goal struct {
	bytes      int64
	least      int64 // If fewer bytes than this can be freed, nothing is evicted.
	onThisDisk bool  // Only images with layers on this node's disk are evicted.
	// spares, unless it is nil, selects images that must not be evicted.
	spares func(candidate) bool
}

// imageOf returns a function that selects the image to which a blob or manifest belongs. An eviction that makes space
// for one part of an image must spare the other parts, or the pull would leave the image incomplete. The order of
// eviction doesn't guarantee that, because the times of pulls are only approximate.
func (e *evictor) imageOf(repo oci.Repo, part digest.Digest) func(candidate) bool {
	if part == "" {
		return func(candidate) bool { return false }
	}

	image := e.m.topImage(repo, part)
	return func(img candidate) bool {
		return img.repo.name == repo && img.Digest == image
	}
}

// evict unlinks layers until it reaches a goal. It returns errNothingToEvict if too few layers can be evicted, and
// fsm.ErrHeld during a backup, when unlinking would free no space.
func (e *evictor) evict(ctx context.Context, from []*client, want goal) error {
	held, err := e.m.cfg.State.IsHeld()
	if err != nil {
		return err
	}
	if held {
		return fsm.ErrHeld
	}

	e.m.reportPulls(ctx)
	candidates, err := e.candidates(from)
	if err != nil {
		return err
	}

	if want.spares != nil {
		candidates = slices.DeleteFunc(candidates, want.spares)
	}
	if want.onThisDisk {
		candidates = slices.DeleteFunc(candidates, func(img candidate) bool {
			return !slices.ContainsFunc(img.Blobs, e.m.cfg.Blobs.Keeps)
		})
	}
	if e.evictableBytes(candidates, want) < want.least {
		return errNothingToEvict
	}

	return evictOldest(ctx, candidates, want.bytes)
}

// evictOldest evicts the least recently pulled candidates until it has freed the given number of bytes. It skips the
// images of upstreams and repositories that turn out to be down. Images in use go last, as they are rarely pulled.
func evictOldest(ctx context.Context, candidates []candidate, bytes int64) error {
	// Pulls that were reported together have the same time, so ties are broken by when the images were stored.
	slices.SortStableFunc(candidates, func(a, b candidate) int {
		switch {
		case a.inUse && !b.inUse:
			return 1
		case b.inUse && !a.inUse:
			return -1
		}
		return cmp.Or(a.Used.Compare(b.Used), a.Stored.Compare(b.Stored))
	})

	down := make(map[string]bool)
	failing := make(map[oci.Repo]bool)
	for _, img := range candidates {
		if down[img.repo.Upstream()] || failing[img.repo.name] {
			continue
		}

		freed, err := img.evict(ctx)
		if failure, ok := errors.AsType[*remote.Error](err); ok {
			down[failure.Upstream] = failure.WholeRegistry
			failing[img.repo.name] = failure.Outage
		} else if err != nil {
			return err
		}

		bytes -= freed
		if bytes <= 0 {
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
func (m *Mirror) mayEvict(upstream string, name oci.Repo) bool {
	r := m.Repository(name)
	return r != nil && r.Upstream() == upstream && !r.upstream.selects(r.upstream.Ahead, name)
}

// candidates returns all images of the given upstreams that the settings allow to be evicted.
func (e *evictor) candidates(from []*client) ([]candidate, error) {
	var all []candidate
	for _, c := range from {
		err := e.m.eachRepository(c.Upstream, func(info fsm.RepoInfo) error {
			if !e.m.mayEvict(c.Name, info.Name) {
				return nil
			}

			found, err := candidatesIn(&Repository{m: e.m, upstream: c, name: info.Name})
			all = append(all, found...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func candidatesIn(r *Repository) ([]candidate, error) {
	stored, err := r.m.cfg.State.StoredImages(r.name)
	if err != nil {
		return nil, err
	}

	hasBlobs := func(img fsm.StoredImage) bool { return len(img.Blobs) > 0 }
	if !slices.ContainsFunc(stored, hasBlobs) {
		return nil, nil
	}

	usage, _ := images.ReadUsageIn(r.m.cfg.State, r.name) // A damaged list must not let the disk fill up.

	// Without its reports, an image would lose its findings, and without its SBOM it couldn't be scanned again.
	// Attestations count as such documents. Their signatures stay too, because Docker fails if it can't pull them.
	kept := make(map[digest.Digest]bool)
	signatures := make(map[digest.Digest]bool)
	mayHaveMissed := false

	for _, img := range stored {
		if img.Digest == "" {
			continue
		}

		documentsErr := r.m.cfg.Images.Reports.MarkDocuments(r.name, img.Digest, kept)
		signaturesErr := r.markAttestationReferrers(img.Digest, signatures)
		if err := images.IgnoreUnknown(cmp.Or(documentsErr, signaturesErr)); err != nil && !mayHaveMissed {
			mayHaveMissed = true
			r.m.cfg.Logger.Warn("evicting no artifacts from a repository, because an image's attachments can't be listed",
				"image", images.Reference{Repo: r.name, Digest: img.Digest}.String(), "err", err)
		}
	}

	// Any artifact may be one of the documents that were missed, but the layers of container images can still go.
	mayBeDocument := func(d digest.Digest) bool {
		if !mayHaveMissed || d == "" {
			return false
		}

		manifest, err := r.m.cfg.Images.Inspector.Inspect(context.Background(), r.name).Manifest(d, inspect.MaxDecoded)
		return err != nil || manifest.Kind() != inspect.KindImage
	}

	var candidates []candidate
	users := make(map[digest.Digest]int)
	for _, img := range stored {
		img.Blobs = slices.DeleteFunc(img.Blobs, func(b model.Blob) bool { return kept[b.Digest] })
		for _, b := range img.Blobs {
			users[b.Digest]++
		}

		// A local attachment still counts as a user, so that it keeps the blobs that it shares with the upstream.
		if !img.Local && !signatures[img.Digest] && len(img.Blobs) > 0 && !mayBeDocument(img.Digest) {
			inUse := len(usage.Of(r.name, "", img.Digest)) > 0
			candidates = append(candidates, candidate{StoredImage: img, repo: r, inUse: inUse, users: users})
		}
	}
	return candidates, nil
}

// evict unlinks the blobs that no other image needs, and returns their size in bytes. It does nothing unless the
// upstream confirms that it still has the image and those blobs.
func (img candidate) evict(ctx context.Context) (int64, error) {
	r := img.repo
	if err := r.m.cfg.State.WaitChecked(ctx); err != nil {
		return 0, err
	}
	if _, _, isGone := cached[struct{}](r.upstream.responses, img.goneKey()); isGone {
		return 0, nil
	}
	if ok, err := img.isAtUpstream(ctx); !ok {
		return 0, err
	}

	cmd := fsm.EvictBlobs{Upstream: r.Upstream(), Repo: r.name}
	var freed int64
	for _, b := range img.Blobs {
		if img.users[b.Digest] > 1 {
			continue
		}

		_, err := r.viewer().StatBlob(ctx, r.remoteName(), b.Digest)
		if errors.Is(err, remote.ErrNotFound) && img.Digest == "" {
			continue // The unreferenced blobs include replaced reports, which say nothing about the others.
		}
		if errors.Is(err, remote.ErrNotFound) {
			img.noteGone()
			return 0, nil
		}
		if err != nil {
			return 0, err
		}

		cmd.Digests = append(cmd.Digests, b.Digest)
		freed += b.Size
	}

	for _, b := range img.Blobs {
		img.users[b.Digest]--
	}

	if len(cmd.Digests) == 0 {
		return 0, nil
	}

	err := r.proposeEviction(ctx, cmd)
	if errors.Is(err, errNotEvictable) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	r.m.cfg.Logger.Info("evicted the layers of a cached image", "repository", r.name, "digest", img.Digest, "bytes", freed)
	return freed, nil
}

var errNotEvictable = errors.New("the upstream's settings no longer allow the eviction")

// proposeEviction returns errNotEvictable unless the latest settings still allow an eviction. They may have changed
// during the requests to the upstream, or while this node was paused or cut off.
func (r *Repository) proposeEviction(ctx context.Context, cmd fsm.EvictBlobs) error {
	_, err := r.m.cfg.Images.Log.ProposeWhile(ctx, r.upstream.caller(), cmd, func() error {
		if !r.m.mayEvict(r.Upstream(), r.name) {
			return errNotEvictable
		}
		return nil
	})
	return err
}

// goneKey includes the tags, because deleting a tag that the upstream lacks can make an image evictable.
func (img candidate) goneKey() string {
	return img.repo.key("gone", fmt.Sprint(img.Digest, len(img.Tags)))
}

func (img candidate) noteGone() {
	img.repo.upstream.responses.put(img.goneKey(), struct{}{}, goneMemory, 0)
}

// isAtUpstream reports whether the upstream still has the image's manifest and tags. The tags matter because many
// registries delete an image some time after it loses its tag. For the same reason, the result is false for an old
// image that Pier keeps serving during the delay or the quarantine of a tag update.
func (img candidate) isAtUpstream(ctx context.Context) (bool, error) {
	var refs []string
	if img.Digest != "" {
		refs = append(refs, string(img.Digest))
	}
	for _, tag := range img.Tags {
		refs = append(refs, string(tag))
	}

	r := img.repo
	for _, ref := range refs {
		m, err := r.viewer().ProbeManifest(ctx, r.remoteName(), ref)
		switch {
		case errors.Is(err, remote.ErrNotFound):
			img.noteGone()
			return false, nil
		case err != nil:
			return false, err
		case m.Digest != img.Digest && (r.upstream.Delay > 0 || r.isGated(oci.Tag(ref))):
			return false, nil
		}
	}
	return true, nil
}
