package blobsync

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// Bucket is an object store that takes blobs over from the disks. Package images/bucket implements it, and its
// DESIGN.md explains the numbered rules. Only Open, Download, Probe and Suspect send requests.
type Bucket interface {
	Mode() model.BucketMode
	// ObjectState returns the zero value if the state can't be read.
	ObjectState(d digest.Digest) model.ObjectState
	// Progress returns a number that changes as blobs move to the bucket, or false if none can move now.
	Progress() (int64, bool)
	// HoldsCache reports whether the whole bucket may be lost, so that nothing may be evicted (rule 9).
	HoldsCache() bool
	// Suspect records that the bytes of a blob's object have the wrong digest.
	Suspect(ctx context.Context, d digest.Digest)

	// Open reads a blob's object, and yields only verified bytes. If the bucket fails, the errors of Open and of the
	// result match model.ErrBucket. The result can read any part, but reads ahead only within wanted.
	Open(ctx context.Context, d digest.Digest, wanted Range) (Content, error)
	// Download is like Open, for a caller that is certain to read on to the end of the object.
	Download(ctx context.Context, d digest.Digest) (Content, error)
	// Probe reads the last byte of a blob's object.
	Probe(ctx context.Context, d digest.Digest) error
}

// noBucket is the default for Config.Bucket. No blob has an object, so Open, Download and Probe are never called.
type noBucket struct{ Bucket }

func (noBucket) HoldsCache() bool                            { return false }
func (noBucket) Mode() model.BucketMode                      { return model.NoBucket }
func (noBucket) ObjectState(digest.Digest) model.ObjectState { return model.ObjectState{} }
func (noBucket) Progress() (int64, bool)                     { return 0, false }

const (
	// maxSpaceWait ends the wait of a layer that will never fit on the disk, even while other layers make progress.
	maxSpaceWait = 10 * time.Minute
	// maxColdBlobs is for how many blobs a node counts the ranges that it reads from the bucket.
	maxColdBlobs = 4096
)

// objectState ignores the object of a blob whose digest is only an upstream's claim.
func (c *cluster) objectState(b model.Blob) model.ObjectState {
	if isUnlinked(b) {
		return model.ObjectState{}
	}
	return c.cfg.Bucket.ObjectState(b.Digest)
}

// mustKeep reports whether this node has to have a replica of a blob.
func (c *cluster) mustKeep(layout *placement.Layout, b model.Blob) bool {
	return layout.Holds(c.peers.ID(), b.Digest) && !c.objectState(b).RelievesHolders()
}

// coveredByBucket returns the blobs whose objects count. The caller must have hidden their replicas: a push that has
// relied on one before then has seen no newer state than this function does (rule 3).
func (s *surplusBlobs) coveredByBucket(ctx context.Context, blobs []model.Blob) []model.Blob {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()

	if len(blobs) == 0 || s.index.Current(ctx) != nil {
		return nil
	}
	return filterBlobs(blobs, s.objectAllowsRelease)
}

// objectAllowsRelease is like ObjectState.ReplacesReplicas, but excuses a cache node that can't read the bucket. No
// push relies on its files.
func (c *cluster) objectAllowsRelease(b model.Blob) bool {
	object := c.objectState(b)
	object.Healthy = object.Healthy || c.layout().IsCache(c.peers.ID())
	return object.ReplacesReplicas()
}

// probeObject reports whether this node can read a blob's stored object.
func (c *cluster) probeObject(ctx context.Context, b model.Blob) bool {
	return c.objectState(b).IsStored() && c.cfg.Bucket.Probe(ctx, b.Digest) == nil
}

// reachesObject is like probeObject, but a cache node also asks the holders, through which it would read the blob.
func (c *cluster) reachesObject(ctx context.Context, b model.Blob) bool {
	if c.probeObject(ctx, b) {
		return true
	}

	layout := c.layout()
	mayLackCredentials := layout.IsCache(c.peers.ID()) && c.objectState(b).IsStored()
	return mayLackCredentials && c.search(ctx, "probes", b, layout.Holders(b.Digest)) != ""
}

// serveProbes handles the request that reachesObject sends.
func (c *cluster) serveProbes(w http.ResponseWriter, r *http.Request) {
	canRead := func(b model.Blob) bool { return c.probeObject(r.Context(), b) }
	serveList(func(blobs []model.Blob) []digest.Digest { return digestsOf(blobs, canRead) })(w, r)
}

// IsBehindOutage reports whether a blob is in the bucket, and only an outage keeps its object from counting.
func (s *Sync) IsBehindOutage(b model.Blob) bool { return s.IsInBucket(b) && s.objectState(b).Outage }

// IsInBucket reports whether a blob's holders may have given up their replicas for its object.
func (s *Sync) IsInBucket(b model.Blob) bool { return s.objectState(b).RelievesHolders() }

// RetryReleases makes this node try again to release its surplus replicas, for example after an outage of the bucket.
func (s *Sync) RetryReleases() { s.surplus.retryAll() }

// receiveFromBucket downloads the rest of a blob from its object.
func (f *fetcher) receiveFromBucket(ctx context.Context, d *download) error {
	object, err := f.cfg.Bucket.Download(ctx, d.blob.Digest)
	if err != nil {
		return err
	}
	defer func() { _ = object.Close() }()

	buf := newBuffer(d.blob.Size)
	for d.remaining() > 0 {
		part, _, err := object.Part(d.partial.Size(), d.remaining())
		if err != nil {
			return err
		}

		n, readErr := part.Read(buf)
		writeErr := f.add(ctx, d, buf[:n])
		if err := cmp.Or(readErr, writeErr); err != nil {
			return err
		}
	}
	return nil
}

// fetchObjectFirst downloads a blob that only the bucket has, and opens the file. If this disk can't keep the blob, it
// falls back to relaying the object.
func (s *Sync) fetchObjectFirst(ctx context.Context, b model.Blob, want Want) (Content, error) {
	err := s.Fetch(ctx, b)
	switch {
	case err == nil:
		if file, err := s.store.Open(b.Digest); err == nil {
			return file, nil
		}
	case isDamaged(err):
		return nil, fmt.Errorf("%w: %v", ErrNoHolder, err)
	case !disk.IsRefused(err):
		return nil, err
	}

	return s.openObject(ctx, b, want, nil)
}

// noteColdRead caches a blob once its ranges have cost as much as a download, at one piece each. A client that loads
// files lazily would otherwise read the same pieces forever. Concurrent calls may count as one.
func (s *Sync) noteColdRead(b model.Blob) {
	reads, _ := s.coldReads.Get(b.Digest)
	if reads*model.PieceSize >= b.Size {
		s.prefetch(b)
		reads = 0
	}
	s.coldReads.Add(b.Digest, reads+1)
}

// openObject reads a blob from the bucket without storing it. Unless failed is nil, the client has got its first bytes
// from that download, and the final check of the digest covers them too.
func (s *Sync) openObject(ctx context.Context, b model.Blob, want Want, failed *store.Partial) (_ Content, err error) {
	r := s.newObjectReader(ctx, b)
	if failed != nil {
		r.onMismatch = func() {} // The wrong bytes may have come from a peer.
		r.hashed = failed.Size()
		if r.hash, err = failed.CloneHash(); err != nil {
			return nil, err
		}
	}

	r.Content, err = s.cfg.Bucket.Open(ctx, b.Digest, want.span)
	return r, err
}

// objectReader withholds the last part of an object that was read without a gap, unless the digest is right.
type objectReader struct {
	Content
	blob   model.Blob
	hash   hash.Hash
	hashed int64 // how many bytes the hash has seen
	buf    bytes.Buffer

	onMismatch func()
}

// newObjectReader returns a reader that makes a wrong object suspect. The caller sets its Content.
func (s *Sync) newObjectReader(ctx context.Context, b model.Blob) *objectReader {
	suspect := func() { s.cfg.Bucket.Suspect(ctx, b.Digest) }
	return &objectReader{blob: b, hash: b.Digest.Algorithm().Hash(), onMismatch: suspect}
}

func (r *objectReader) Part(offset, n int64) (io.Reader, int64, error) {
	part, size, err := r.Content.Part(offset, n)
	if err != nil || offset > r.hashed {
		return part, size, err
	}

	r.buf.Reset()
	if _, err := io.Copy(&r.buf, part); err != nil {
		return nil, 0, err
	}
	r.hash.Write(r.buf.Bytes()[min(r.hashed-offset, size):])
	r.hashed = max(r.hashed, offset+size)

	if r.hashed == r.blob.Size && digest.NewDigest(r.blob.Digest.Algorithm(), r.hash) != r.blob.Digest {
		r.onMismatch()
		return nil, 0, fmt.Errorf("%w: the data doesn't match its digest", ErrNoHolder)
	}
	return &r.buf, size, nil
}

// prefetch starts to download a blob, unless too many downloads are running.
func (s *Sync) prefetch(b model.Blob) {
	if !s.fetches.mayStart(b.Digest, downloadLimitForPulls) {
		return
	}
	if d, err := s.fetches.joinOrStart(b); err == nil {
		d.leave()
	}
}

// OpenOnce is like Open, for a reader such as a backup, whose blobs from the bucket shouldn't displace cached ones.
func (s *Sync) OpenOnce(ctx context.Context, b model.Blob) (*Reader, error) {
	if b.Size > 0 && s.objectState(b).IsStored() && !s.IsOnDisks(ctx, b) {
		if object, err := s.cfg.Bucket.Download(ctx, b.Digest); err == nil {
			// A lost object has to show now, while the caller can still skip the blob.
			if _, _, err := object.Part(0, 1); err == nil {
				verified := s.newObjectReader(ctx, b)
				verified.Content = object
				return &Reader{s: s, ctx: ctx, blob: b, from: verified}, nil
			}
			_ = object.Close()
		}
	}
	return s.Open(ctx, b, WantParts())
}

// Has reports whether a blob is on this disk, if only in the cache.
func (s *Sync) Has(b model.Blob) bool { return s.store.Has(b.Digest, b.Size) }

// IsOnDisks reports whether this node or another reachable one has a blob's file.
func (s *Sync) IsOnDisks(ctx context.Context, b model.Blob) bool {
	return s.Has(b) || s.findFile(ctx, b, nil) != ""
}

// NeedsBucket asks the nodes about every blob with an object, and counts those that lack a write quorum of replicas. It
// stops after the first page that has any, and fails if ctx ends or the state can't be read.
func (s *Sync) NeedsBucket(ctx context.Context) (placement.Stranded, error) {
	layout := s.layout()
	up := slices.DeleteFunc(layout.Storing(), func(id model.NodeID) bool { return !layout.Node(id).Up })
	check := departureCheck{cluster: s.cluster}

	var short placement.Stranded
	err := s.eachPage(ctx, func(page []model.Blob) error {
		page = filterBlobs(page, func(b model.Blob) bool { return s.objectState(b).Status != model.NoObject })
		replicas := check.locate(ctx, s.askKeeps, up, page)
		s.dropDamagedLastReplicas(ctx, page, replicas)

		for _, b := range page {
			if !layout.Durable(replicas[b.Digest]) {
				short.Add(b)
			}
		}
		if short.Blobs > 0 {
			return io.EOF
		}
		return nil
	})

	if errors.Is(err, io.EOF) {
		return short, nil
	}
	return short, err
}

// awaitSpace repeats try for as long as it fails for lack of space, and blobs keep moving to the bucket.
func (c *cluster) awaitSpace(ctx context.Context, try func() error) error {
	began := time.Now()
	lastMove := began
	var lastProgress int64

	for {
		err := try()
		if !errors.Is(err, disk.ErrNoSpace) && !errors.Is(err, ErrNodesFull) {
			return err
		}

		progress, canMove := c.cfg.Bucket.Progress()
		if progress != lastProgress {
			lastProgress = progress
			lastMove = time.Now()
		}

		isStuck := time.Since(lastMove) > ensureTimeout || time.Since(began) > maxSpaceWait
		if !canMove || isStuck || wait.Sleep(ctx, minBackoff) != nil {
			return err
		}

		// A disk that has no replicas left to release is full for another reason.
		all, _ := c.store.Count()
		if cached, _ := c.store.Cache.Count(); cached >= all && errors.Is(err, disk.ErrNoSpace) {
			return try()
		}
	}
}
