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

// Find returns the newest point that was made at or before a time. With the zero time it returns the newest of all.
func (t *Target) Find(ctx context.Context, at time.Time) (Point, error) {
	points, err := t.Points(ctx)
	if err != nil {
		return Point{}, err
	}
	for i := len(points) - 1; i >= 0; i-- {
		if at.IsZero() || !points[i].Time.After(at) {
			return points[i], nil
		}
	}
	return Point{}, fmt.Errorf("the oldest backup is from %s; choose a later time", points[0].Time.Format(time.RFC3339))
}

// writeState writes the state of a point to a file, and opens it. It fails if the state isn't the one that the point's
// summary describes.
func writeState(ctx context.Context, from files, p Point, path string) (*fsm.State, error) {
	err := writeFile(path, func(w io.Writer) error {
		return decompress(ctx, from, p.file(stateFile), func(r io.Reader) error {
			_, err := io.Copy(w, r)
			return err
		})
	})
	var state *fsm.State
	if err == nil {
		state, err = fsm.Open(fsm.Config{Path: path})
	}
	if err != nil {
		return nil, fmt.Errorf("restore the state: %w", err)
	}
	counts, err := state.Counts()
	switch {
	case err != nil:
	case state.AppliedIndex() == 0:
		err = errors.New("it is empty")
	case !p.Damaged && (counts.Repositories != p.Repositories || counts.Tags != p.Tags):
		err = fmt.Errorf("it has %d repositories and %d tags, but the summary says %d and %d",
			counts.Repositories, counts.Tags, p.Repositories, p.Tags)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore the state: %w", err), state.Close())
	}
	return state, nil
}

// Paths returns where to write a layer.
type Paths = func(digest.Digest) string

// Restore writes a point's state to the path state, and each layer to the path that blob returns. If blob is nil, it
// writes no layers. It skips layers that are missing or damaged in the backup. It returns the skipped layers that an
// image needs, and the damaged manifests.
func (t *Target) Restore(
	ctx context.Context, p Point, state string, blob Paths, progress Progress,
) (lost []digest.Digest, err error) {
	from, err := t.decrypted(ctx)
	if err != nil {
		return nil, err
	}
	opened, err := writeState(ctx, from, p, state)
	if err != nil {
		return nil, err
	}
	if blob == nil {
		return nil, opened.Close()
	}
	lost, err = restoreBlobs(ctx, opened, progress, func(ctx context.Context, b model.Blob) error {
		to := blob(b.Digest)
		if info, err := os.Stat(to); err == nil && info.Size() == b.Size {
			return nil
		}
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return err
		}
		return writeFile(to, verified(b.Digest, func(w io.Writer) error {
			return copyFile(ctx, w, from, blobFile(b.Digest))
		}))
	})
	return lost, errors.Join(err, opened.Close())
}

// restoreBlobs calls restore for each blob of a state, several at a time. It returns the damaged manifests, and the
// blobs that an image needs and for which restore returned ErrDamaged or os.ErrNotExist.
func restoreBlobs(
	ctx context.Context, state *fsm.State, progress Progress, restore func(context.Context, model.Blob) error,
) (lost []digest.Digest, err error) {
	err = state.DamagedManifests(ctx, false, func(m *fsm.DamagedManifestError) error {
		lost = append(lost, m.Digest)
		return nil
	})
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	err = eachBlob(ctx, state, copies, progress, func(ctx context.Context, b model.Blob) error {
		err := restore(ctx, b)
		if !errors.Is(err, ErrDamaged) && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		needed, err := isNeeded(state, b.Digest)
		mu.Lock()
		defer mu.Unlock()
		if needed {
			lost = append(lost, b.Digest)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("restore the layers: %w", err)
	}
	return lost, nil
}
