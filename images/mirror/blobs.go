package mirror

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// smallBlob is the size in bytes up to which a blob is downloaded completely before it is served. If the upstream
	// sends wrong bytes, the client then gets an error message instead of a broken connection.
	smallBlob = 256 << 10
	// linkWait is how long the last byte of a blob is held back while the blob is being linked to its repository.
	linkWait = 2 * time.Second
	// retryWait is how long the response is held back when the previous download of a blob has failed. If the new
	// download fails within that time, the client gets an error message with the reason.
	retryWait = 2 * time.Second
	// blobsAtOnce is how many blobs of one image are fetched at a time, in addition to those that clients request.
	blobsAtOnce = 3
)

// Stat looks up a blob in the mirrored repository, and then at the upstream. If only the upstream has the blob, CopyIn
// is set in the result. Stat returns fsm.ErrBlobUnknown if neither has it, and a *remote.Error if the upstream fails.
// A blob that a rule here or at the upstream withholds results in an *images.RequestError.
func (r *Repository) Stat(ctx context.Context, caller propose.Caller, d digest.Digest) (model.Blob, error) {
	b, err := r.m.cfg.Images.Blobs.Stat(ctx, caller, r.name, d)
	if !images.IsUnknown(err) {
		return b, err
	}

	if err := r.checkPurgedPart(d); err != nil {
		return model.Blob{}, err
	}

	b, err = r.statRemote(ctx, d)
	if errors.Is(err, remote.ErrNotFound) {
		return b, fsm.ErrBlobUnknown
	}
	return b, relayDenial(err)
}

// blobCheck is the upstream's cached response to a HEAD request for a blob.
type blobCheck struct {
	size int64
	err  error
}

// statRemote looks a blob up at the upstream, unless a recent response is cached. Background work ignores cached
// failures.
func (r *Repository) statRemote(ctx context.Context, d digest.Digest) (model.Blob, error) {
	key := r.key("blob", d)

	check, _, ok := cached[blobCheck](r.upstream.responses, key)
	if !ok || (check.err != nil && remote.IsBackground(ctx)) {
		check.size, check.err = share(ctx, &r.m.tasks, key, func(ctx context.Context) (int64, error) {
			size, err := r.viewer().StatBlob(ctx, r.remoteName(), d)

			ttl := digestTTL
			if err != nil {
				ttl = r.upstream.ttlFor(err)
			}
			r.upstream.responses.put(key, blobCheck{size: size, err: err}, ttl, 0)
			return size, err
		})
	}

	return model.Blob{Digest: d, Size: check.size, CopyIn: string(r.name)}, check.err
}

// Open opens a blob that Stat has returned. If only the upstream has the blob, the reader streams it while it is being
// downloaded, and the rest of its image is fetched in the background. Open returns a *remote.Error if the upstream
// fails, and fsm.ErrBlobUnknown if the upstream no longer has the blob. It also fails if a quota is exceeded or the
// disks are full.
//
// If awaitStored isn't nil, call it before sending the last byte. It waits briefly until the blob is linked, so that a
// finished pull no longer depends on the upstream. Also call it before breaking the connection after a failed read, so
// that the failure is known by the time the client retries. It fails if the blob was purged in the meantime.
func (r *Repository) Open(
	ctx context.Context, b model.Blob, want blobsync.Want,
) (reader *blobsync.Reader, awaitStored func() error, err error) {
	if b.CopyIn == "" {
		reader, err := r.openLinked(ctx, b, want)
		return reader, nil, err
	}

	release, err := r.reserveBlob(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	defer release()

	inCluster, delegated, err := r.prepareOrDelegate(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	r.upstream.stats.count(inCluster, b.Size)

	_, _, failedBefore := cached[bool](r.upstream.responses, r.key("failed", b.Digest))
	fill := r.m.tasks.start(r.key("fill", b.Digest), func(ctx context.Context) (any, error) {
		return nil, r.fill(ctx, b)
	})
	r.prefetch(b.Digest)

	source := b
	switch {
	case inCluster || delegated || b.Size <= smallBlob:
		source, err = r.awaitFill(ctx, fill, b.Digest)
	case failedBefore:
		err = fill.failureWithin(ctx, retryWait)
	}
	if err != nil {
		return nil, nil, err
	}

	reader, err = r.m.cfg.Images.Blobs.Open(ctx, source, want)
	awaitStored = func() error {
		_ = fill.failureWithin(ctx, linkWait)
		return r.checkPurgedPart(b.Digest)
	}
	return reader, awaitStored, r.explainDownload(b.Digest, err)
}

// openLinked opens a blob that the repository has. It falls back to the upstream if no node with a replica is
// reachable.
func (r *Repository) openLinked(ctx context.Context, b model.Blob, want blobsync.Want) (*blobsync.Reader, error) {
	reader, err := r.m.cfg.Images.Blobs.Open(ctx, b, want)
	if !errors.Is(err, blobsync.ErrNoHolder) {
		r.upstream.stats.count(true, b.Size)
		return reader, err
	}

	b.CopyIn = string(r.name)
	reader, err = r.m.cfg.Images.Blobs.Open(ctx, b, want)
	r.upstream.stats.count(false, 0)
	return reader, r.explainDownload(b.Digest, err)
}

// awaitFill waits until a blob is linked, and returns its record from the state.
func (r *Repository) awaitFill(ctx context.Context, fill *task, d digest.Digest) (model.Blob, error) {
	if err := fill.wait(ctx); err != nil {
		return model.Blob{}, err
	}

	b, err := r.m.cfg.State.BlobByDigest(d)
	if err != nil {
		return model.Blob{}, err
	}

	// Keep the upstream as a fallback, in case the blob is evicted or the nodes with its replicas are down.
	b.CopyIn = string(r.name)
	return b, nil
}

// prepareOrDelegate calls prepare, and has another node download the blob if it doesn't fit on this node's disk.
func (r *Repository) prepareOrDelegate(ctx context.Context, b model.Blob) (inCluster, delegated bool, err error) {
	inCluster, err = r.prepare(ctx, b)
	if errors.Is(err, disk.ErrNoSpace) {
		return false, true, r.delegate(ctx, b)
	}
	return inCluster, false, err
}

// prepare frees disk space for a blob from the upstream, if necessary. It reports whether the cluster already has the
// blob from this upstream, so that no download is needed.
func (r *Repository) prepare(ctx context.Context, b model.Blob) (inCluster bool, err error) {
	existing, ok := r.delivered(b.Digest)
	if !ok {
		return false, r.m.evictor.makeSpace(ctx, r.name, b)
	}

	if existing.Size != b.Size {
		return false, r.failure("the registry gives a wrong size for the layer " + b.Digest.String())
	}
	return true, nil
}

// delivered looks a blob up among those that this upstream has sent, for any of its repositories. Blobs from elsewhere
// don't count, because an upstream could otherwise get a private layer into its repositories by naming the digest.
func (r *Repository) delivered(d digest.Digest) (model.Blob, bool) {
	b, err := r.m.cfg.State.BlobByDigest(d)
	if err != nil {
		return model.Blob{}, false
	}

	found, _ := r.m.cfg.State.HasFromUpstream(r.Upstream(), r.upstream.As, d)
	return b, found
}

// fill links a blob to the repository, after downloading it unless the cluster has it from this upstream.
func (r *Repository) fill(ctx context.Context, b model.Blob) error {
	release, err := r.reserveBlob(ctx, b)
	if err != nil {
		return err
	}
	defer release()

	unpin := r.m.cfg.Blobs.Pin(b.Digest)
	defer unpin()

	link := fsm.LinkBlob{Repo: r.name, Digest: b.Digest, Size: b.Size}
	if _, ok := r.delivered(b.Digest); !ok {
		if err := r.m.cfg.Blobs.Fetch(ctx, b); err != nil {
			return r.explainDownload(b.Digest, err)
		}
		link.Origin = r.m.cfg.Peers.ID()
	}

	if _, err := r.m.cfg.State.Blob(r.name, b.Digest); err == nil {
		return nil // Another node has linked the blob in the meantime.
	}
	return r.proposeContent(ctx, fsm.CopyBlob{Upstream: r.Upstream(), Link: link})
}

// fillOnce calls fill, or waits for a call that is already running for the same blob.
func (r *Repository) fillOnce(ctx context.Context, b model.Blob) error {
	_, err := share(ctx, &r.m.tasks, r.key("fill", b.Digest), func(ctx context.Context) (any, error) {
		return nil, r.fill(ctx, b)
	})
	return err
}

// explainDownload converts the error of a download to a *remote.Error if the upstream caused it. It remembers corrupt
// and truncated downloads, so that a client whose connection was broken learns the reason when it retries.
func (r *Repository) explainDownload(d digest.Digest, err error) error {
	if failure, ok := errors.AsType[*remote.Error](err); ok {
		return failure
	}

	failure := &remote.Error{Upstream: r.Upstream(), RetryAfter: remote.DefaultBackoff}
	_, damaged := errors.AsType[*blobsync.DamagedError](err)

	switch {
	case damaged:
		failure.Reason = "the registry sent wrong bytes for the layer " + d.String()
		r.upstream.responses.put(r.key("blob", d), blobCheck{err: failure}, r.upstream.retryPause(), 0)
	case errors.Is(err, remote.ErrNotFound):
		return fsm.ErrBlobUnknown
	case errors.Is(err, blobsync.ErrNoHolder):
		failure.Reason = "the registry didn't send the whole layer " + d.String()
	default:
		return err
	}

	r.upstream.responses.put(r.key("failed", d), true, remote.DefaultBackoff, 0)
	return failure
}

// fetchBlob makes sure that the repository has a blob, and reports whether the blob had to be downloaded. If the
// upstream lacks the blob, it returns a *remote.Error with the status 404.
func (r *Repository) fetchBlob(ctx context.Context, d digest.Digest) (b model.Blob, downloaded bool, err error) {
	if linked, err := r.m.cfg.State.Blob(r.name, d); err == nil {
		return linked, false, nil
	}
	if err := r.checkPurgedPart(d); err != nil {
		return model.Blob{}, false, err
	}

	b, err = r.statRemote(ctx, d)
	if errors.Is(err, remote.ErrNotFound) {
		failure := r.failure("the registry lacks the layer " + d.String())
		failure.Status = http.StatusNotFound
		return b, false, failure
	}
	if err != nil {
		return b, false, err
	}

	inCluster, _, err := r.prepareOrDelegate(ctx, b)
	if err != nil {
		return b, false, err
	}
	if err := r.fillOnce(ctx, b); err != nil {
		return b, false, err
	}

	b, err = r.m.cfg.State.BlobByDigest(d)
	return b, !inCluster, err
}
