package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/s3"
)

// Snapshots implements bucket.Snapshots. A snapshot is a backup in the registry's own bucket, without the blobs that
// the bucket already has.
type Snapshots struct {
	From Source
	// TempDir exists only while a snapshot is taken, and holds a copy of the state.
	TempDir string
}

func snapshotTarget(folder *s3.Folder, encryptTo []string) (*Target, error) {
	ageKeys, err := Options{EncryptTo: encryptTo}.parseKeys()
	return &Target{files: &bucket{folder}, keys: ageKeys, concurrency: defaultConcurrency, name: folder.String()}, err
}

// Check returns an error if the recipients are invalid, or differ from those of the folder's snapshots.
func (Snapshots) Check(ctx context.Context, folder *s3.Folder, encryptTo []string) error {
	t, err := snapshotTarget(folder, encryptTo)
	if err != nil {
		return err
	}

	existing, recipientsErr := t.encryptedTo(ctx)
	points, listErr := listFolder(ctx, t, "points")
	if err := cmp.Or(recipientsErr, listErr); err != nil {
		return err
	}

	if len(existing)+len(points) > 0 && !slices.Equal(existing, t.names) {
		return fmt.Errorf("the snapshots in %s aren't encrypted in this way; move that folder away first", folder)
	}
	return nil
}

// Take writes a snapshot. With replace, it removes the previous one of the same day, unless that one is more complete.
// It returns the number of layers and manifests that no node could supply, and the errors of Target.Run.
//
// Unlike a backup, a snapshot doesn't pause garbage collection. The Source has to fail for a blob that is gone.
func (s Snapshots) Take(
	ctx context.Context, folder *s3.Folder, encryptTo []string, replace bool,
) (missing int, err error) {
	t, err := snapshotTarget(folder, encryptTo)
	if err != nil {
		return 0, err
	}

	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	to, err := t.encrypted(ctx)
	if err != nil {
		return 0, err
	}

	r, err := t.newRun(ctx, to)
	if err != nil {
		return 0, err
	}
	r.isSnapshot = true

	if err := errors.Join(os.RemoveAll(s.TempDir), os.Mkdir(s.TempDir, 0o700)); err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(s.TempDir) }()

	point, err := t.complete(ctx, r, s.From, s.TempDir, func(int64, int64) {})
	if err == nil && replace && point.supersedes(r.previous) {
		err = t.removePoint(ctx, r.previous.folder())
	}
	return len(point.Missing), err
}

func (p Point) supersedes(previous Point) bool {
	isNewLoss := func(d digest.Digest) bool { return !slices.Contains(previous.Missing, d) }
	isSameDay := dayOf(previous.Time) == dayOf(p.Time)
	return previous.Cluster == p.Cluster && isSameDay && !slices.ContainsFunc(p.Missing, isNewLoss)
}

// Expire keeps the snapshots of the last seven days, whichever cluster has written them. It returns the errors of
// Target.Expire.
func (Snapshots) Expire(ctx context.Context, folder *s3.Folder) error {
	t := &Target{files: &bucket{folder}, name: folder.String()}
	return t.Expire(ctx, Keep{days: 7}, anyCluster)
}
