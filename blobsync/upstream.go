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

// Upstreams gives access to the registries that repositories are mirrored from. A mirrored blob, which has
// model.Blob.CopyIn set, travels along the replication chain like any other blob. Only a node that can't get it from a
// node earlier in the chain asks the upstream, so the cluster downloads the blob once.
type Upstreams interface {
	// OpenBlob returns the content of a blob, starting at a byte offset. The caller verifies the digest, and closes the
	// reader.
	OpenBlob(ctx context.Context, b model.Blob, offset int64) (io.ReadCloser, error)

	// MirroredIn returns the names of the mirrored repositories that contain a blob, for use as model.Blob.CopyIn.
	MirroredIn(d digest.Digest) ([]string, error)

	// UpstreamOf returns the name of a mirrored repository's upstream, or "" if the repository has none.
	UpstreamOf(repository string) string
}

// resumeTime is how long the partial file of a large, failed download from an upstream is kept for a retry.
const resumeTime = time.Hour

// maxRefetchBackoff is the longest time between two attempts to get a lost blob from an upstream.
const maxRefetchBackoff = time.Hour

// UseUpstreams sets the registries that the blobs of mirrored repositories are downloaded from. It may be called while
// Run is running.
func (s *Sync) UseUpstreams(u Upstreams) { s.upstreams.Store(&u) }

// Fetch downloads a blob unless it is already on this disk. For a blob from an upstream that isn't linked yet, only a
// file that came from that upstream counts. If ctx ends, Fetch returns, but the download continues.
//
// Fetch returns a *DamagedError if the content doesn't match the blob's digest or size, and disk.ErrNoSpace if the blob
// doesn't fit. If no node or upstream can send the blob, Fetch returns ErrNoHolder, joined with the error of each
// attempt.
func (s *Sync) Fetch(ctx context.Context, b model.Blob) error {
	if err := s.fetches.waitToPull(ctx, b); err != nil {
		return err
	}

	// If a resumed download is damaged, the data from the earlier attempt may be at fault, so try once more.
	resumed, err := s.fetchOnce(ctx, b)
	if resumed && isDamaged(err) {
		_, err = s.fetchOnce(ctx, b)
	}

	return err
}

// fetchOnce makes one attempt for Fetch. If the download fails, resumed reports whether it had reused data from an
// earlier attempt.
func (s *Sync) fetchOnce(ctx context.Context, b model.Blob) (resumed bool, err error) {
	claim := s.claimOf(b)
	if err := s.fetches.awaitOtherDownload(ctx, claim); err != nil {
		return false, err
	}
	if s.fetches.isProven(claim) && s.store.Has(b.Digest, b.Size) {
		return false, nil
	}

	d, err := s.fetches.joinOrStart(b)
	if err != nil {
		return false, err
	}

	resumed = d.partial.Found() > 0
	if err := d.wait(ctx, ensureTimeout, func() {}); err != nil {
		return resumed, err
	}

	// This call may have joined a download for another repository. That download was verified, so if the sizes differ,
	// b.Size is wrong.
	if d.blob.Size != b.Size {
		return false, &DamagedError{Digest: b.Digest}
	}

	return false, nil
}

// Usage measures the disk that holds the blobs, and subtracts the bytes that running downloads still need from its free
// space. It fails if the file system's statistics can't be read.
func (s *Sync) Usage() (disk.Usage, error) {
	var incoming int64
	s.fetches.mu.Lock()
	for _, d := range s.fetches.downloads {
		incoming += d.remaining()
	}
	s.fetches.mu.Unlock()

	usage, err := s.store.Space.Usage()
	usage.Free = max(usage.Free-incoming, 0)

	return usage, err
}

// Layout returns the placement of blobs on the current nodes. The layout is empty if the replicated state can't be
// read.
func (s *Sync) Layout() *placement.Layout { return s.layout() }

// Keeps reports whether a blob is on this disk and not merely cached, so that the node can't reclaim its space by
// evicting it.
func (s *Sync) Keeps(b model.Blob) bool { return s.keepsFile(b) }

// EnsureClusterSpace is like EnsureSpace, and returns the same errors, but tolerates a full disk on this node if the
// other nodes can accept a push without it. Use it for state changes that a pull or an upload causes. Refusing such a
// change would save no space, because any other node would make the same change and replicate it to this node.
func (s *Sync) EnsureClusterSpace(ctx context.Context, n int64) error {
	err := s.EnsureSpace(ctx, n)
	if !errors.Is(err, disk.ErrNoSpace) {
		return err
	}

	layout := s.layout()
	s.refreshFull(ctx, layout)

	others := without(layout.Storing(), []model.NodeID{s.peers.ID()})
	_, writable := s.full.split(others)
	if !layout.Durable(writable) {
		return err
	}

	return nil
}

// refetch downloads a lost blob from an upstream, and reports whether that worked. The upstream may have deleted the
// blob, so the backoff between attempts doubles.
func (m *missingBlobs) refetch(ctx context.Context, p *pending, b model.Blob) bool {
	upstreams := m.upstreams.Load()
	if upstreams == nil || time.Now().Before(p.nextRefetch) {
		return false
	}

	backoff := min(time.Since(p.lostSince), maxRefetchBackoff)
	p.nextRefetch = time.Now().Add(backoff)

	repositories, err := (*upstreams).MirroredIn(b.Digest)
	if err != nil {
		return false
	}

	for _, name := range repositories {
		b.CopyIn = name
		if err := m.fetches.fetch(ctx, b, func() {}); err != nil {
			continue
		}

		m.cfg.Logger.Info("fetched a lost layer from its upstream", "repository", name, "digest", b.Digest)
		return true
	}

	return false
}

// IsArriving reports whether this node is downloading a blob or already has it.
func (s *Sync) IsArriving(b model.Blob) bool {
	return s.fetches.isRunning(b.Digest) || s.store.Has(b.Digest, b.Size)
}

// isUnlinked reports whether a blob comes from an upstream and isn't in the replicated state yet. Other nodes can then
// supply it only by downloading it themselves.
func isUnlinked(b model.Blob) bool { return b.CopyIn != "" && b.Since == 0 }

// withUpstream appends the upstream to the suppliers of a mirrored blob. If the blob is new to the cluster,
// withUpstream also removes all suppliers except the holders that would download it on this node's behalf.
func (f *fetcher) withUpstream(layout *placement.Layout, b model.Blob, suppliers []supplier) []supplier {
	if isUnlinked(b) {
		holders := layout.Holders(b.Digest)
		suppliers = slices.DeleteFunc(suppliers, func(s supplier) bool {
			return !s.join || !slices.Contains(holders, s.id)
		})
	}

	if b.CopyIn != "" && f.upstreams.Load() != nil {
		suppliers = append(suppliers, supplier{kind: upstreamSupplier})
	}

	return suppliers
}

// readUpstream requests a blob from its upstream, starting at offset. Reads have the same idle timeout as for a peer.
func (c *cluster) readUpstream(ctx context.Context, b model.Blob, offset int64) (*peerReader, error) {
	r := c.newPeerReader(ctx, supplier{kind: upstreamSupplier, dedicated: true})
	r.timer.Stop() // OpenBlob has its own timeout.

	upstreams := *c.upstreams.Load()
	body, err := upstreams.OpenBlob(r.ctx, b, offset)
	if err != nil {
		r.stop()
		return nil, err
	}

	r.body = body
	return r, nil
}
