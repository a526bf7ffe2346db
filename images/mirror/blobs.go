package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// smallBlob is the size up to which a client gets a blob only after its download. It then learns of wrong bytes
	// from an error, and not from a broken connection.
	smallBlob = 256 << 10
	// linkWait is how long the last byte of a blob waits until the state has the blob.
	linkWait = 2 * time.Second
	// retryWait is how long a client waits for the result of a download if the one before it has failed. If this one
	// fails too, the client learns the reason from an error.
	retryWait = 2 * time.Second
	// blobsAtOnce is how many blobs of one image are fetched at a time, besides those that clients ask for.
	blobsAtOnce = 3
)

// Stat is images.Blobs.Stat for a copy. If only the upstream has the blob, the result has CopyIn. If the upstream
// fails, the error is a *remote.Error.
func (c *Repository) Stat(ctx context.Context, who images.Caller, d digest.Digest) (model.Blob, error) {
	b, err := c.m.cfg.Images.Blobs.Stat(ctx, who, c.name, d)
	if !images.IsUnknown(err) {
		return b, err
	}
	if b, err = c.statRemote(ctx, d); err == remote.ErrNotFound {
		err = fsm.ErrBlobUnknown
	}
	return b, err
}

// blobCheck is what the upstream said about a blob.
type blobCheck struct {
	size int64
	err  error
}

func (c *Repository) statRemote(ctx context.Context, d digest.Digest) (model.Blob, error) {
	key := c.key("blob", d)
	check, _, ok := cached[blobCheck](c.upstream.responses, key)
	if !ok || remote.IsBackground(ctx) && check.err != nil {
		check.size, check.err = share(ctx, &c.m.tasks, key, func(ctx context.Context) (int64, error) {
			size, err := c.upstream.registry.StatBlob(ctx, c.remoteName(), d)
			c.upstream.responses.put(key, blobCheck{size, err}, min(c.upstream.ttlFor(err), notFoundTTL), 0)
			return size, err
		})
	}
	return model.Blob{Digest: d, Size: check.size, CopyIn: string(c.name)}, check.err
}

// Open opens a blob that Stat has returned. If only the upstream has it, the client follows its download, and the rest
// of its image is fetched too. Unless stored is nil, call it before the client gets the last byte: it waits a moment
// until the blob is in the state, so that a finished pull needs the upstream no more. Call it also before you break the
// connection after a failed read, so that the failure is known when the client tries again.
func (c *Repository) Open(ctx context.Context, b model.Blob, ranges bool) (r *blobsync.Reader, stored func(), err error) {
	blobs := c.m.cfg.Images.Blobs
	if b.CopyIn == "" {
		if r, err = blobs.Open(ctx, b, ranges); !errors.Is(err, blobsync.ErrNoHolder) {
			c.upstream.stats.count(true, b.Size)
			return r, nil, err
		}
		b.CopyIn = string(c.name) // the nodes that have it are down
		r, err = blobs.Open(ctx, b, ranges)
		c.upstream.stats.count(false, 0)
		return r, nil, c.explainDownload(b.Digest, err)
	}
	known, err := c.prepare(ctx, b)
	delegated := errors.Is(err, disk.ErrNoSpace)
	if delegated {
		err = c.delegate(ctx, b)
	}
	if err != nil {
		return nil, nil, err
	}
	c.upstream.stats.count(known, b.Size)
	_, _, failedBefore := cached[bool](c.upstream.responses, c.key("failed", b.Digest))
	fill := c.m.tasks.start(c.key("fill", b.Digest), func(ctx context.Context) (any, error) { return nil, c.fill(ctx, b) })
	c.prefetch(b.Digest)
	if known || delegated || b.Size <= smallBlob {
		if err := fill.wait(ctx); err != nil {
			return nil, nil, err
		}
		if b, err = c.m.cfg.State.BlobByDigest(b.Digest); err != nil {
			return nil, nil, err
		}
		b.CopyIn = string(c.name) // it can be evicted, or the nodes that have it can be down
	} else if failedBefore {
		if err := fill.failureWithin(ctx, retryWait); err != nil {
			return nil, nil, err
		}
	}
	r, err = blobs.Open(ctx, b, ranges)
	return r, func() { _ = fill.failureWithin(ctx, linkWait) }, c.explainDownload(b.Digest, err)
}

// prepare checks that a blob of the upstream may be stored, and makes room for it. It reports whether the cluster has
// the bytes already.
func (c *Repository) prepare(ctx context.Context, b model.Blob) (known bool, err error) {
	if err := c.m.cfg.State.CheckQuota(c.name, func(func(fsm.Repo) bool) int64 { return b.Size }); err != nil {
		return false, err
	}
	if other, err := c.m.cfg.State.BlobByDigest(b.Digest); err == nil {
		if other.Size != b.Size {
			return false, &remote.Error{Upstream: c.Upstream(), Reason: "the registry gives a wrong size for the layer " + b.Digest.String()}
		}
		return true, nil
	}
	return false, c.m.evictor.makeSpace(ctx, b)
}

// fill links a blob to the repository. It downloads the blob first, unless the cluster has it.
func (c *Repository) fill(ctx context.Context, b model.Blob) error {
	unpin := c.m.cfg.Blobs.Pin(b.Digest)
	defer unpin()

	cmd := fsm.CopyBlob{Upstream: c.Upstream(), Link: fsm.LinkBlob{Repo: c.name, Digest: b.Digest, Size: b.Size}}
	if _, err := c.m.cfg.State.BlobByDigest(b.Digest); err != nil {
		if err := c.m.cfg.Blobs.Fetch(ctx, b); err != nil {
			return c.explainDownload(b.Digest, err)
		}
		cmd.Link.Origin = c.m.cfg.Peers.ID()
	}
	if _, err := c.m.cfg.State.Blob(c.name, b.Digest); err == nil { // another node was faster
		return nil
	}
	return c.propose(ctx, 0, cmd)
}

// fillOnce is fill, shared by all concurrent callers.
func (c *Repository) fillOnce(ctx context.Context, b model.Blob) error {
	_, err := share(ctx, &c.m.tasks, c.key("fill", b.Digest), func(ctx context.Context) (any, error) {
		return nil, c.fill(ctx, b)
	})
	return err
}

// explainDownload turns the error of a download into a *remote.Error if the upstream is the cause. It remembers wrong
// and missing bytes, so that the client learns the reason when it tries again.
func (c *Repository) explainDownload(d digest.Digest, err error) error {
	if failure, ok := errors.AsType[*remote.Error](err); ok {
		return failure
	}
	failure := &remote.Error{Upstream: c.Upstream(), RetryAfter: remote.DefaultBackoff}
	if _, damaged := errors.AsType[*blobsync.DamagedError](err); damaged {
		failure.Reason = "the registry sent wrong bytes for the layer " + d.String()
		c.upstream.responses.put(c.key("blob", d), blobCheck{err: failure}, c.upstream.ttlFor(failure), 0)
	} else if errors.Is(err, remote.ErrNotFound) {
		return fsm.ErrBlobUnknown
	} else if errors.Is(err, blobsync.ErrNoHolder) {
		failure.Reason = "the registry didn't send the whole layer " + d.String()
	} else {
		return err
	}
	c.upstream.responses.put(c.key("failed", d), true, remote.DefaultBackoff, 0)
	return failure
}

// fetchBlob makes sure that the repository has a blob.
func (c *Repository) fetchBlob(ctx context.Context, d digest.Digest) (b model.Blob, fetched bool, err error) {
	if b, err = c.m.cfg.State.Blob(c.name, d); err == nil {
		return b, false, nil
	}
	if b, err = c.statRemote(ctx, d); err == remote.ErrNotFound {
		return b, false, &remote.Error{Upstream: c.Upstream(), Status: 404, Reason: "the registry lacks the layer " + d.String()}
	}
	if err != nil {
		return b, false, err
	}

	known, err := c.prepare(ctx, b)
	if errors.Is(err, disk.ErrNoSpace) {
		err = c.delegate(ctx, b)
	}
	if err != nil {
		return b, false, err
	}

	if err := c.fillOnce(ctx, b); err != nil {
		return b, false, err
	}
	b, err = c.m.cfg.State.BlobByDigest(d)
	return b, !known, err
}
