package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
)

// Find returns the newest backup that was made at or before the given time, or the newest of all if the time is zero.
// It fails if there is no such backup. A restore must use Choose instead.
func (t *Target) Find(ctx context.Context, at time.Time) (Point, error) {
	isWanted := func(p Point) bool { return at.IsZero() || !p.Time.After(at) }

	points, err := t.pointsBackTo(ctx, isWanted)
	if err != nil {
		return Point{}, err
	}
	if isWanted(points[0]) {
		return points[0], nil
	}

	return Point{}, fmt.Errorf("the oldest backup is from %s; choose a later time", points[0].Time.Format(time.RFC3339))
}

// extractState extracts the state of a backup to the file at path, and opens it. The caller must close the state.
func (t *Target) extractState(ctx context.Context, from files, p Point, path string) (*fsm.Machine, error) {
	extract := func(w io.Writer) error {
		return decompress(ctx, from, p.file(stateFile), func(r io.Reader) error {
			_, err := io.Copy(io.MultiWriter(w, stepWriter{t.OnStep, "extracting the state"}), r)
			return err
		})
	}
	if isDigest(p.State) && !t.trust.Unauthenticated {
		extract = verified(p.State, extract)
	}

	if err := writeFile(path, extract); err != nil {
		return nil, fmt.Errorf("restore the state: %w", err)
	}

	state, err := openStateFile(path)
	if err != nil {
		return nil, fmt.Errorf("restore the state: %w", err)
	}

	if err := checkState(state.State, p); err != nil {
		return nil, errors.Join(fmt.Errorf("restore the state: %w", err), state.Close())
	}

	return state, nil
}

// checkState returns an error if a restored state is empty, or doesn't match the backup's summary.
func checkState(state *fsm.State, p Point) error {
	counts, err := state.Counts()
	if err != nil {
		return err
	}
	if state.AppliedIndex() == 0 {
		return errors.New("the state in the backup is empty")
	}

	matchesSummary := counts.Repositories == p.Repositories && counts.Tags == p.Tags
	if !matchesSummary && !p.Damaged {
		return fmt.Errorf("the state has %d repositories and %d tags, but the backup's summary says %d and %d",
			counts.Repositories, counts.Tags, p.Repositories, p.Tags)
	}

	return nil
}

// Paths maps the digest of a blob to the file that Restore should write it to.
type Paths = func(digest.Digest) string

// Restore writes the state of a backup to statePath, and each blob to the path that blobPath returns. If blobPath is
// nil, it restores only the state.
//
// Restore fails if the state can't be restored or a file can't be written. Blobs that are missing or corrupt in the
// backup are skipped, and don't cause an error. The lost result lists the skipped blobs that an image needs, along with
// any corrupt manifests. Restore returns ErrUnauthenticated for a snapshot that it can't trust.
func (t *Target) Restore(
	ctx context.Context, p Point, statePath string, blobPath Paths, progress Progress,
) (lost []digest.Digest, err error) {
	if err := t.authenticate(p); err != nil {
		return nil, err
	}

	from, err := t.decrypted(ctx)
	if err != nil {
		return nil, err
	}

	state, err := t.extractState(ctx, from, p, statePath)
	if err != nil {
		return nil, err
	}
	if blobPath == nil {
		return nil, state.Close()
	}

	lost, err = restoreBlobs(ctx, state.State, progress, func(ctx context.Context, blob model.Blob) error {
		return restoreBlob(ctx, from, blob, blobPath(blob.Digest))
	})
	return lost, errors.Join(err, state.Close())
}

// restoreBlob copies a blob from the backup to path, and verifies its digest. It keeps an existing file of the right
// size, so that an interrupted restore resumes where it stopped.
func restoreBlob(ctx context.Context, from files, blob model.Blob, path string) error {
	if info, err := os.Stat(path); err == nil && info.Size() == blob.Size {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	return writeFile(path, verified(blob.Digest, func(w io.Writer) error {
		return copyFile(ctx, w, from, blobFile(blob.Digest))
	}))
}

// restoreBlobs calls restore for each blob in the state, in parallel, and returns the digests of the lost blobs. A blob
// is lost if an image needs it and restore returns ErrDamaged or os.ErrNotExist. Corrupt manifests count as lost too.
func restoreBlobs(
	ctx context.Context, state *fsm.State, progress Progress, restore func(context.Context, model.Blob) error,
) (lost []digest.Digest, err error) {
	err = state.DamagedManifests(ctx, false, func(m *fsm.DamagedManifestError) error {
		if !m.Deleted {
			lost = append(lost, m.Digest)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	err = eachBlob(ctx, state, defaultConcurrency, progress, func(ctx context.Context, b model.Blob) error {
		err := restore(ctx, b)
		if !errors.Is(err, ErrDamaged) && !errors.Is(err, os.ErrNotExist) {
			return err
		}

		needed, err := isNeeded(state, b.Digest)
		if err != nil {
			return err
		}

		if needed {
			mu.Lock()
			lost = append(lost, b.Digest)
			mu.Unlock()
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("restore the layers: %w", err)
	}

	return lost, nil
}
