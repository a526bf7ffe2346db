package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	copies    = 4               // of blobs at a time
	holdHours = 2               // how long one request holds the images; the current hour counts
	renewal   = 3 * time.Minute // a hold ends ten minutes after its last renewal
)

// Progress is called with how many bytes of the layers are copied, and how many there are.
type Progress func(done, total int64)

// run is a backup that is being made.
type run struct {
	to     files            // for states and blobs
	copies int              // of blobs at a time
	have   map[string]int64 // file name → size, for the blobs that the target had before
	mu     sync.Mutex
	point  Point
	listed map[digest.Digest]int64 // the blobs and manifests of this backup, with their sizes

}

// Run backs up the cluster that the client talks to, and returns the new point. It copies only blobs that the target
// lacks. While it runs, the cluster removes no images. Run returns a *disk.ForeignError if the target has other files
// and no mark, and a *client.Error if the node refuses a call.
func (t *Target) Run(ctx context.Context, from *client.Client, progress Progress) (p Point, err error) {
	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return Point{}, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	r := &run{copies: t.copies, have: make(map[string]int64), listed: make(map[digest.Digest]int64)}
	if r.to, err = t.encrypted(ctx); err != nil {
		return Point{}, err
	}
	release, err := hold(ctx, from)
	if err != nil {
		return Point{}, err
	}
	defer release()
	for _, folder := range blobFolders() {
		stored, err := r.to.list(ctx, folder)
		if err != nil {
			return Point{}, err
		}
		for name, size := range stored {
			r.have[path.Join(folder, name)] = size
		}
	}
	r.point.Time = time.Now().UTC().Truncate(time.Second)
	if last, err := t.Find(ctx, time.Time{}); err == nil && !r.point.Time.After(last.Time) {
		if last.Time.Sub(r.point.Time) > 24*time.Hour { // --keep would count all later backups as made on that day
			return Point{}, fmt.Errorf("the newest backup is from %s: correct this machine's clock, or remove %s from %s",
				last.Time.Format(time.DateOnly), path.Dir(last.file(summaryFile)), t.name)
		}
		r.point.Time = last.Time.Add(time.Second)
	}
	temp, err := os.MkdirTemp("", "pier-backup-") // not in the target, where others could replace it by a link
	if err != nil {
		return Point{}, err
	}
	defer func() { _ = os.RemoveAll(temp) }()
	if err := r.copy(ctx, from, temp, progress); err != nil {
		return Point{}, err
	}
	if err := r.spool(ctx, t, temp, listFile, r.writeList); err != nil {
		return Point{}, err
	}
	summary, err := json.MarshalIndent(r.point, "", "  ")
	if err != nil {
		return Point{}, err
	}
	return r.point, write(ctx, t, r.point.file(summaryFile), summary)
}

// hold stops the cluster from removing images until the caller calls release.
func hold(ctx context.Context, from *client.Client) (release func(), err error) {
	request := client.HoldRequest{Backup: uuid.NewString(), Hours: holdHours}
	if err := client.HoldImages.Run(ctx, from, request); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	finish := renewEvery(ctx, renewal, func() {
		ctx, cancel := context.WithTimeout(ctx, renewal)
		defer cancel()
		_ = client.HoldImages.Run(ctx, from, request) // a later renewal may succeed
	})
	return func() {
		cancel()
		finish()
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		request.Hours = 0
		_ = client.HoldImages.Run(end, from, request) // if this fails, the hold ends by itself
	}, nil
}

// renewEvery calls renew in the background, after each interval. The function that it returns waits for the last call,
// and must be called after the end of ctx.
func renewEvery(ctx context.Context, interval time.Duration, renew func()) (finish func()) {
	var running sync.WaitGroup
	running.Go(func() { wait.Every(ctx, interval, renew) })
	return running.Wait
}

// copy copies the state and all that it refers to. The directory temp is for temporary files.
func (r *run) copy(ctx context.Context, from *client.Client, temp string, progress Progress) error {
	plain := filepath.Join(temp, "state.db")
	err := writeFile(plain, func(w io.Writer) error { return from.ReadState(ctx, w) })
	if err != nil {
		return fmt.Errorf("copy the state to a temporary file (TMPDIR chooses its directory): %w", err)
	}
	state, err := fsm.Open(fsm.Config{Path: plain})
	if err != nil {
		return err
	}
	err = state.DamagedManifests(ctx, false, func(m *fsm.DamagedManifestError) error {
		_, body, err := from.PullManifest(ctx, string(m.Repo), m.Digest) // perhaps another node has it
		if file := blobFile(m.Digest); err != nil && r.have[file] > 0 {
			var stored bytes.Buffer // by an earlier backup
			err = copyFile(ctx, &stored, r.to, file)
			body = stored.Bytes()
		}
		if err == nil {
			err = state.RepairManifest(m.Repo, m.Digest, body)
		}
		if err != nil {
			r.point.Missing = append(r.point.Missing, m.Digest)
		}
		return ctx.Err()
	})
	if err != nil {
		return errors.Join(err, state.Close())
	}
	err = eachBlob(ctx, state, r.copies, progress, func(ctx context.Context, b model.Blob) error {
		err := r.store(ctx, b.Digest, b.Size, func() (io.ReadCloser, error) { return from.OpenBlob(ctx, b.Digest) })
		if refused, ok := errors.AsType[*client.Error](err); ok && refused.Status == http.StatusNotFound {
			return r.leaveOut(state, b.Digest)
		}
		return err
	})
	if to, ok := r.to.(layouts); ok && err == nil {
		err = r.writeLayouts(ctx, state, to)
	}
	counts, countErr := state.Counts()
	r.point.Repositories, r.point.Tags = counts.Repositories, counts.Tags
	var idErr error
	r.point.Cluster, idErr = state.Setting(fsm.SettingClusterID)
	if err = errors.Join(err, countErr, idErr); err == nil {
		err = state.Compact(filepath.Join(temp, "compact.db"))
	}
	if err := errors.Join(err, state.Close(), os.Remove(plain)); err != nil {
		return err
	}
	return r.spool(ctx, r.to, temp, stateFile, func(w io.Writer) error {
		return copyFile(ctx, w, directory(temp), "compact.db")
	})
}

// spool writes a compressed file of a backup. It writes the file to the directory temp first, because the target must
// know its size.
func (r *run) spool(ctx context.Context, to files, temp, name string, fill func(io.Writer) error) error {
	err := writeFile(filepath.Join(temp, name), func(w io.Writer) error {
		z, err := zstd.NewWriter(w, zstd.WithZeroFrames(true)) // so that decompress can refuse empty files
		if err != nil {
			return err
		}
		return errors.Join(fill(z), z.Close())
	})
	if err != nil {
		return err
	}
	info, err := os.Stat(filepath.Join(temp, name))
	if err != nil {
		return err
	}
	return to.write(ctx, r.point.file(name), info.Size(), func(w io.Writer) error {
		return copyFile(ctx, w, directory(temp), name)
	})
}

func (r *run) writeList(w io.Writer) error {
	for _, b := range slices.Sorted(maps.Keys(r.listed)) {
		if _, err := fmt.Fprintln(w, b, r.listed[b]); err != nil {
			return err
		}
	}
	return nil
}

// eachBlob calls do for each layer and config of a state, several at a time.
func eachBlob(
	ctx context.Context, state *fsm.State, atOnce int, progress Progress, do func(context.Context, model.Blob) error,
) error {
	counts, err := state.Counts()
	if err != nil {
		return err
	}
	var done atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)

	for b, err := range state.AllBlobs() {
		if err != nil {
			return errors.Join(err, group.Wait())
		}
		if err := ctx.Err(); err != nil {
			// Report the failed copy that canceled the context, if there is one.
			return cmp.Or(group.Wait(), err)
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

// leaveOut removes a blob that no node has from the point. It counts the blob as missing only if an image needs it.
// Otherwise the blob may belong to an unfinished push.
func (r *run) leaveOut(state *fsm.State, b digest.Digest) error {
	needed, err := isNeeded(state, b)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.listed, b)
	if needed {
		r.point.Missing = append(r.point.Missing, b)
	}
	return err
}

// isNeeded reports whether an image refers to a blob.
func isNeeded(state *fsm.State, b digest.Digest) (bool, error) {
	reasons, err := state.Why(b)
	return slices.ContainsFunc(reasons, func(r fsm.Reason) bool { return len(r.Path) > 0 }), err
}

// store adds a blob or manifest to the point, and writes its file unless the target has it.
func (r *run) store(ctx context.Context, b digest.Digest, size int64, open func() (io.ReadCloser, error)) error {
	r.mu.Lock()
	_, listed := r.listed[b]
	r.listed[b] = size
	r.mu.Unlock()
	name := blobFile(b)
	stored, there := r.have[name]
	_, broken := r.have[name+damaged]
	if listed || there && stored == size && !broken {
		return nil
	}
	from, err := open()
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	err = r.to.write(ctx, name, size, verified(b, func(w io.Writer) error {
		_, err := io.Copy(w, from)
		return err
	}))
	if err == nil && broken {
		err = r.to.remove(ctx, name+damaged)
	}
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.point.NewFiles++
		r.point.NewBytes += size
	}
	return err
}
