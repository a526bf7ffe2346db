package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

// fileStatus is what a running backup knows about a blob or manifest.
type fileStatus struct {
	size    int64
	stored  bool // the target had a file of this size when the backup started
	damaged bool // Verify has marked the file as corrupt
	listed  bool // the file belongs to this backup
}

// covers reports whether the backup has no need to write a file of the given size.
func (f fileStatus) covers(size int64) bool {
	return f.listed || (f.stored && f.size == size && !f.damaged)
}

// copyImages backs up the blobs that state refers to, writes the OCI layouts if the target supports them, and fills in
// the summary.
func (r *run) copyImages(ctx context.Context, from Source, state *fsm.State, progress Progress) error {
	err := state.DamagedManifests(ctx, false, func(m *fsm.DamagedManifestError) error {
		err := r.repairManifest(ctx, from, state, m)
		switch {
		case s3.IsRequestError(err):
			return err
		case err != nil && m.Deleted:
			// No client can pull a manifest from the trash, so the backup still counts as complete.
			r.point.DamagedInTrash = append(r.point.DamagedInTrash, m.Digest)
		case err != nil:
			r.point.Missing = append(r.point.Missing, m.Digest)
			r.damagedRepos = append(r.damagedRepos, m.Repo)
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	if err := r.copyBlobs(ctx, from, state, progress); err != nil {
		return err
	}

	if to, ok := r.to.(layouts); ok {
		if err := r.writeLayouts(ctx, state, to); err != nil {
			return err
		}
	}

	counts, err := state.Counts()
	if err != nil {
		return err
	}
	r.point.Repositories = counts.Repositories
	r.point.Tags = counts.Tags

	r.point.Cluster, err = state.Setting(fsm.SettingClusterID)
	return err
}

// repairManifest replaces a manifest that is corrupt in the downloaded state. It first asks the cluster, where another
// node may have an intact copy, and then falls back to the file that an earlier backup stored.
// A manifest in the trash can't be pulled, so only that file can repair it.
func (r *run) repairManifest(
	ctx context.Context, from Source, state *fsm.State, damaged *fsm.DamagedManifestError,
) error {
	d := damaged.Digest
	if !damaged.Deleted {
		if _, body, err := from.PullManifest(ctx, string(damaged.Repo), d); err == nil {
			return state.RepairManifest(d, body)
		}
	}
	if !r.known.get(d).stored {
		return damaged
	}

	var stored bytes.Buffer
	if err := copyFile(ctx, &stored, r.to, blobFile(d)); err != nil {
		return err
	}

	return state.RepairManifest(d, stored.Bytes())
}

// writeList compresses a "DIGEST SIZE" line for each blob and manifest in the backup, sorted by digest.
func (r *run) writeList(w io.Writer) error {
	encoder, err := newEncoder(w)
	if err != nil {
		return err
	}

	var line []byte
	for d, status := range r.known.sorted() {
		if !status.listed {
			continue
		}

		line = appendListLine(line[:0], d, status.size)
		if _, err := encoder.Write(line); err != nil {
			return errors.Join(err, encoder.Close())
		}
	}

	return encoder.Close()
}

// eachBlob calls do for each blob that the state's bucket doesn't have, with up to limit calls in parallel. It stops at
// the first error.
func eachBlob(
	ctx context.Context, state *fsm.State, limit int, progress Progress, do func(context.Context, model.Blob) error,
) error {
	counts, err := state.Counts()
	if err != nil {
		return err
	}

	var done atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(limit)

	for b, err := range state.BlobsOutsideBucket("") {
		if err != nil {
			return errors.Join(err, group.Wait())
		}
		if err := ctx.Err(); err != nil {
			// Report the failed copy that canceled the context, if there is one.
			copyErr := group.Wait()
			return cmp.Or(copyErr, err)
		}

		group.Go(func() error {
			if err := do(ctx, b); err != nil {
				return fmt.Errorf("copy %s: %w", b.Digest, err)
			}
			progress(done.Add(b.Size), counts.Bytes)
			return nil
		})
	}

	return group.Wait()
}

// leaveOut omits a blob from the backup that it can't copy. The summary reports the blob as missing only if an
// image refers to it, since any other blob may just be left over from an unfinished push.
func (r *run) leaveOut(state *fsm.State, d digest.Digest) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.known.set(d, fileStatus{damaged: r.known.get(d).damaged})

	if r.snapshot != nil {
		if len(r.point.Missing) >= maxMissing {
			return nil
		}
		if isStillNeeded, err := isNeeded(r.snapshot.State, d); !isStillNeeded {
			return err
		}
	}

	needed, err := isNeeded(state, d)
	if err != nil {
		return err
	}
	if needed {
		r.point.Missing = append(r.point.Missing, d)
	}

	return nil
}

// isNeeded reports whether an image refers to a blob.
func isNeeded(state *fsm.State, b digest.Digest) (bool, error) {
	reasons, err := state.Why(b)
	return slices.ContainsFunc(reasons, func(r fsm.Reason) bool { return len(r.Path) > 0 }), err
}

// keep adds a blob or manifest to the backup if the target has an intact copy, and reports whether it has. It is safe
// for concurrent use.
func (r *run) keep(d digest.Digest, size int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	status := r.known.get(d)
	if !status.covers(size) {
		return false
	}

	status.listed = true
	r.known.set(d, status)
	return true
}

// store adds a blob or manifest to the backup. It calls open and writes the file only if the target doesn't already
// have an intact copy. It is safe for concurrent use.
func (r *run) store(ctx context.Context, d digest.Digest, size int64, open func() (io.ReadCloser, error)) (err error) {
	r.mu.Lock()
	status := r.known.get(d)
	r.known.set(d, fileStatus{size: size, damaged: status.damaged, listed: true})
	r.mu.Unlock()

	if status.covers(size) {
		return nil
	}

	// After a failure, another attempt must not take the file for stored.
	defer func() {
		if err != nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.known.set(d, status)
		}
	}()

	content, err := open()
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	name := blobFile(d)
	fill := verified(d, func(w io.Writer) error {
		_, err := io.Copy(w, content)
		return err
	})
	if err := r.to.write(ctx, name, size, fill); err != nil {
		return err
	}

	if status.damaged {
		if err := r.to.remove(ctx, name+damagedSuffix); err != nil {
			return err
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.point.NewFiles++
	r.point.NewBytes += size
	return nil
}
