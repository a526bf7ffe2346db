package node

import (
	"context"
	"errors"
	"io"
	"path/filepath"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/backup"
	"pier/api/client"
	"pier/cluster/health"
	"pier/cmd/pier/datadir"
	"pier/images/bucket"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
)

func (p *parts) newBucket() *bucket.Bucket {
	tempDir := filepath.Join(p.cfg.DataDir, datadir.SnapshotDir)

	return bucket.New(bucket.Config{
		ID:    p.cluster.ID(),
		State: p.state.State,
		Log:   p.proposer,
		Snapshots: backup.Snapshots{
			From:    snapshotSource{p},
			State:   p.state.State,
			Log:     p.proposer,
			Key:     func() []byte { return p.secrets.Load().SnapshotKeys()[0] },
			TempDir: tempDir,
			Logger:  p.opts.Logger,
		},
		Peers:  httpguard.Node{Relay: p.cluster.Transport()}.RPC(),
		Rate:   int64(p.cfg.ReplicationRate),
		Dial:   p.opts.dialer(),
		Logger: p.opts.Logger,
	})
}

func (p *parts) addBucketStats(stats *health.Stats) {
	mode := p.bucket.Mode()
	if mode == model.NoBucket {
		return
	}

	report := p.bucket.Report(context.Background())
	progress, _ := p.state.BucketProgress()

	stats.BucketPaused = mode == model.BucketPaused
	stats.BucketFails = report.Fault != ""
	stats.LacksBucket = !report.CanRead && progress.Stored.Count > 0 && !p.bucket.IsCacheNode()
}

// snapshotSource implements backup.Source without requests, so that a snapshot leaves no audit records.
type snapshotSource struct{ *parts }

func (s snapshotSource) ReadState(_ context.Context, w io.Writer) error {
	// The cache fills the disk, and has to make room for the consistent copy and for the snapshot's own.
	if err := s.disks.data.space.Ensure(2 * s.state.CompactionStats().Size); err != nil {
		return err
	}

	checksum := client.NewStateChecksum(true)
	state, err := s.state.OpenCopy(checksum)
	if err != nil {
		return err
	}
	defer func() { _ = state.Close() }()

	// Opening the copy verifies the checksum of its records instead.
	if _, err := io.CopyN(io.Discard, state, int64(checksum.Size())); err != nil {
		return err
	}
	return client.CopyState(w, state)
}

func (s snapshotSource) OpenBlob(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
	blob, err := s.state.BlobByDigest(d)
	if err != nil {
		return nil, err
	}

	return s.images.Blobs.OpenForBackup(ctx, blob)
}

func (snapshotSource) ReadBlobs(context.Context, []digest.Digest) (map[digest.Digest][]byte, error) {
	return nil, errors.ErrUnsupported // Batches only save requests.
}

func (s snapshotSource) PullManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	body, err := s.images.Manifests.Read(ctx, propose.Internal("a snapshot"), oci.Repo(repo), d)
	return "", body, err
}
