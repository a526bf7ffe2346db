package blobsync

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/disk"
	"pier/internal/model"
)

// Upstreams are the registries that repositories are copied from. A blob with CopyIn is downloaded along the chain as
// any other, and a node that finds no node before it asks the upstream. So the cluster downloads the blob once.
type Upstreams interface {
	// OpenBlob returns the bytes of a blob from an offset on. The caller checks the digest, and closes the reader.
	OpenBlob(ctx context.Context, b model.Blob, offset int64) (io.ReadCloser, error)
	// MirroredIn returns the mirrored repositories that have a blob, as values for CopyIn.
	MirroredIn(d digest.Digest) ([]string, error)
}

// upstreamID stands for the upstream among the nodes to download from. No node has such an ID.
const upstreamID model.NodeID = "the upstream"

// resumeTime is how long a large part of a blob is kept after its download from an upstream has failed.
const resumeTime = time.Hour

// maxRefetchBackoff is the longest time between two attempts to get a lost blob from an upstream.
const maxRefetchBackoff = time.Hour

// UseUpstreams sets where blobs with CopyIn come from.
func (s *Sync) UseUpstreams(u Upstreams) { s.upstreams.Store(&u) }

// Fetch returns nil once a blob is on this disk. The download goes on if ctx ends. The error is a *DamagedError for
// wrong bytes, or ErrNoHolder with the errors of all that were asked.
func (s *Sync) Fetch(ctx context.Context, b model.Blob) error {
	if err := s.fetches.waitToStart(ctx, b.Digest, downloadLimitForPulls); err != nil {
		return err
	}
	for tries := 1; !s.store.Has(b.Digest, b.Size); tries++ {
		d, err := s.fetches.joinOrStart(b)
		if err != nil {
			return err
		}
		resumed := d.partial.Found() > 0 // the wrong bytes may be those of an earlier download
		if err = d.wait(ctx, ensureTimeout, func() {}); err == nil && d.blob.Size != b.Size {
			return &DamagedError{Digest: b.Digest} // the download of another repository has shown the real size
		}
		if !isDamaged(err) || !resumed || tries > 1 {
			return err
		}
	}
	return nil
}

// Usage measures the disk of the blobs. What the running downloads still need doesn't count as free.
func (s *Sync) Usage() (disk.Usage, error) {
	var arriving int64
	s.fetches.mu.Lock()
	for _, d := range s.fetches.downloads {
		arriving += d.blob.Size - d.partial.Size()
	}
	s.fetches.mu.Unlock()
	usage, err := s.store.Space.Usage()
	usage.Free = max(usage.Free-arriving, 0)
	return usage, err
}

// Layout returns the placement of blobs on the current nodes. It has no nodes if the state can't be read.
func (s *Sync) Layout() *placement.Layout { return s.layout() }

// Keeps reports whether a blob takes space on this disk that the node can't reclaim by itself.
func (s *Sync) Keeps(b model.Blob) bool { return s.keepsFile(b) }

// EnsureClusterSpace is like EnsureSpace, but accepts that this node's disk is full if the other nodes can take a push
// without it. Use it for changes that a pull causes: any other node would make them, and replicate them to this one.
func (s *Sync) EnsureClusterSpace(ctx context.Context, n int64) error {
	err := s.EnsureSpace(ctx, n)
	if !errors.Is(err, disk.ErrNoSpace) {
		return err
	}

	layout := s.layout()
	s.refreshFull(ctx, layout)
	_, answering := s.full.split(without(layout.Storing(), []model.NodeID{s.peers.ID()}))
	if !layout.Durable(answering) {
		return err
	}
	return nil
}

// refetch downloads a blob that no node has from an upstream, and reports whether that worked. The upstream may have
// deleted the blob, so the pause between attempts doubles.
func (m *missingBlobs) refetch(ctx context.Context, p *pending, b model.Blob) bool {
	upstreams := m.upstreams.Load()
	if upstreams == nil || time.Now().Before(p.nextRefetch) {
		return false
	}
	p.nextRefetch = time.Now().Add(min(time.Since(p.lostSince), maxRefetchBackoff))

	repositories, err := (*upstreams).MirroredIn(b.Digest)
	if err != nil {
		return false
	}

	for _, name := range repositories {
		b.CopyIn = name
		if m.fetches.fetch(ctx, b, func() {}) == nil {
			m.cfg.Logger.Info("fetched a lost layer from its upstream", "repository", name, "digest", b.Digest)
			return true
		}
	}
	return false
}

// IsArriving reports whether a blob is being downloaded to this disk, or is there.
func (s *Sync) IsArriving(b model.Blob) bool {
	return s.fetches.isRunning(b.Digest) || s.store.Has(b.Digest, b.Size)
}

// isUnlinked reports whether a blob is on its way from an upstream. No node has it, unless it is downloading it too.
func isUnlinked(b model.Blob) bool { return b.CopyIn != "" && b.Since == 0 }

// withUpstream adds the upstream to the nodes that may have a blob. For a new blob, only those count that will download
// it for this node.
func (f *fetcher) withUpstream(layout *placement.Layout, b model.Blob, all []supplier) []supplier {
	if isUnlinked(b) {
		holders := layout.Holders(b.Digest)
		all = slices.DeleteFunc(all, func(s supplier) bool { return !s.join || !slices.Contains(holders, s.id) })
	}
	if b.CopyIn != "" && f.upstreams.Load() != nil {
		all = append(all, supplier{id: upstreamID})
	}
	return all
}

// readUpstream requests the bytes of a blob from an offset on, with the idle timeout of a peer.
func (c *cluster) readUpstream(ctx context.Context, b model.Blob, offset int64) (*peerReader, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	r := &peerReader{ctx: ctx, cancel: cancel, idleLeft: idleTimeout, fill: true}
	r.timer = time.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	r.timer.Stop() // OpenBlob has its own timeout
	body, err := (*c.upstreams.Load()).OpenBlob(ctx, b, offset)
	if err != nil {
		r.stop()
		return nil, err
	}
	r.Closer, r.from = body, body
	return r, nil
}
