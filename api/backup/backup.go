package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/s3"
)

// defaultConcurrency is how many blobs are backed up or restored in parallel.
const defaultConcurrency = 4

// Source supplies the content of a backup. Its methods behave like those of *client.Client.
type Source interface {
	ReadState(ctx context.Context, w io.Writer) error
	OpenBlob(ctx context.Context, d digest.Digest) (io.ReadCloser, error)
	ReadBlobs(ctx context.Context, digests []digest.Digest) (map[digest.Digest][]byte, error)
	PullManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
}

// run is a backup in progress.
type run struct {
	// to receives the state and the blobs, and encrypts them if the target is encrypted.
	to files
	// concurrency is how many blobs are copied in parallel.
	concurrency int
	retries     retries
	onStep      StepProgress
	// damagedRepos holds the repositories with a corrupt manifest that couldn't be repaired.
	damagedRepos []oci.Repo
	// notInLayouts names the images that were left out of the OCI layouts.
	notInLayouts []string
	// snapshot is nil for a full backup. A snapshot keeps the records of the registry's bucket in the state, and leaves
	// out the blobs that the bucket has.
	snapshot *snapshotRun
	// blobTime is how long the run has spent on the images.
	blobTime time.Duration
	// previous is the newest backup that the target already has, if any.
	previous Point

	// mu guards point and known while blobs are being copied.
	mu    sync.Mutex
	point Point
	// known holds the blobs and manifests that are in the target or belong to this backup.
	known digestMap[fileStatus]
}

// Run backs up the cluster that the client is connected to, and returns the summary of the new backup. It copies only
// the blobs that the target doesn't have yet. Garbage collection in the cluster removes no images during the backup.
//
// Run returns a *disk.ForeignError if the target contains other files but no marker file, and a *client.Error if the
// node refuses a request. It also fails if another backup is writing to the target, if the target would be taken for
// a bucket's snapshots, or if it doesn't list the new backup.
func (t *Target) Run(ctx context.Context, from *client.Client, progress Progress) (_ Point, err error) {
	if err := t.checkName(ctx); err != nil {
		return Point{}, err
	}

	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return Point{}, err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	to, err := t.encrypted(ctx)
	if err != nil {
		return Point{}, err
	}

	release, err := hold(ctx, from)
	if err != nil {
		return Point{}, err
	}
	defer release()

	r, err := t.newRun(ctx, to)
	if err != nil {
		return Point{}, err
	}

	// The temporary directory must be outside the target, where other users could replace it with a symbolic link.
	tempDir, err := os.MkdirTemp("", "pier-backup-")
	if err != nil {
		return Point{}, err
	}
	defer func() { _ = os.RemoveAll(tempDir) }()

	point, err := t.complete(ctx, r, from, tempDir, progress)
	if err != nil || t.isArchive {
		return point, err
	}
	return point, t.retries.do(ctx, func() error { return t.checkListed(ctx, point) })
}

var errNotListed = errors.New("doesn't list the backup that was just written, so no restore would find it")

// checkListed looks for a backup in the way that a restore does.
func (t *Target) checkListed(ctx context.Context, point Point) error {
	points, err := t.Points(ctx)
	if err != nil && !errors.Is(err, errNoBackup) {
		return finalError{err} // Points has had its own retries.
	}

	if !slices.ContainsFunc(points, func(p Point) bool { return p.Time.Equal(point.Time) && !p.Damaged }) {
		return fmt.Errorf("%s %w; for S3, check that the endpoint doesn't include the bucket's name", t.name, errNotListed)
	}
	return nil
}

// complete copies the content of a prepared backup, and then writes its summary.
func (t *Target) complete(ctx context.Context, r *run, from Source, tempDir string, progress Progress) (Point, error) {
	if err := r.copy(ctx, from, tempDir, progress); err != nil {
		return Point{}, err
	}

	// The list of blobs and the summary are never encrypted, so that expiring old backups needs no private key.
	if err := r.spool(ctx, t, tempDir, listFile, r.writeList); err != nil {
		return Point{}, err
	}

	if r.snapshot != nil {
		r.point.MAC = r.point.mac(r.snapshot.Key())
	}

	summary, err := json.MarshalIndent(r.point, "", "  ")
	if err != nil {
		return Point{}, err
	}

	// This list isn't saved in the summary, because the next backup replaces the layouts.
	r.point.NotInLayouts = slices.Sorted(slices.Values(r.notInLayouts))

	// Whoever has taken over the lock may have expired the blobs that this backup relies on.
	if err := t.confirmLock(ctx); err != nil {
		return Point{}, err
	}

	return r.point, t.put(ctx, r.point.file(summaryFile), summary)
}

// newRun prepares a backup by listing the blobs that the target already has, and by choosing the backup's time.
func (t *Target) newRun(ctx context.Context, to files) (*run, error) {
	r := &run{to: to, concurrency: t.concurrency, retries: t.retries, onStep: t.OnStep}
	if err := r.scanTarget(ctx); err != nil {
		return nil, err
	}

	previous, err := t.Find(ctx, time.Time{})
	if s3.IsRequestError(err) {
		return nil, err
	}
	r.previous = previous

	backupTime, err := t.timeAfter(r.previous)
	if err != nil {
		return nil, err
	}
	r.point.Time = backupTime
	r.point.Recipients = t.names

	return r, nil
}

// scanTarget records which blobs and manifests the target has. It looks at the files themselves rather than at the
// previous backup's list, so that missing and truncated files are replaced.
func (r *run) scanTarget(ctx context.Context) error {
	for _, folder := range blobFolders() {
		prefix := path.Base(folder) + ":"

		err := r.to.scan(ctx, folder, func(name string, size int64) {
			r.onStep.report(0, UnknownTotal, "listing the target's files")

			encoded, isMarker := strings.CutSuffix(name, damagedSuffix)
			d := digest.Digest(prefix + encoded)

			status := r.known.get(d)
			if isMarker {
				status.damaged = true
			} else {
				status.stored = true
				status.size = size
			}
			r.known.set(d, status)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// timeAfter returns the timestamp for a new backup, which is normally the current second. If the newest backup has the
// same or a later timestamp, timeAfter returns that timestamp plus one second, to keep the backups in order.
func (t *Target) timeAfter(newest Point) (time.Time, error) {
	now := time.Now().UTC().Truncate(time.Second)
	if now.After(newest.Time) {
		return now, nil
	}

	// If a backup is dated far in the future, all later backups would get that same date, and --keep would retain only
	// one of them.
	if newest.Time.Sub(now) > 24*time.Hour {
		return time.Time{}, fmt.Errorf(
			"the newest backup is from %s: correct this machine's clock, or remove %s from %s",
			newest.Time.Format(time.DateOnly), newest.folder(), t.name)
	}

	return newest.Time.Add(time.Second), nil
}

// copy downloads a snapshot of the replicated state to tempDir, backs up everything that the snapshot refers to, and
// finally stores the snapshot itself.
func (r *run) copy(ctx context.Context, from Source, tempDir string, progress Progress) error {
	statePath := filepath.Join(tempDir, "state.db")
	if err := r.retries.do(ctx, func() error { return r.downloadState(ctx, from, statePath) }); err != nil {
		return err
	}

	state, err := openStateFile(statePath)
	if err != nil {
		return err
	}

	began := time.Now()
	if s := r.snapshot; s != nil {
		s.maxCopy, err = s.prepare(state)
		s.deadline = time.Now().Add(copyTimeout)
	} else {
		err = state.ForgetBucket() // A full backup has to outlive the registry's bucket.
	}
	if err != nil {
		return errors.Join(err, state.Close())
	}

	if err := r.copyImages(ctx, from, state.State, progress); err != nil {
		return errors.Join(err, state.Close())
	}
	r.blobTime = time.Since(began)

	if err := state.Close(); err != nil {
		return err
	}

	return r.spool(ctx, r.to, tempDir, stateFile, func(w io.Writer) error {
		if err := r.compressState(ctx, w, statePath); err != nil {
			return err
		}

		// Delete the original right away, because the target may be on the same disk.
		return os.Remove(statePath)
	})
}

func (r *run) downloadState(ctx context.Context, from Source, statePath string) error {
	err := writeFile(statePath, func(w io.Writer) error {
		return from.ReadState(ctx, io.MultiWriter(w, stepWriter{r.onStep, "downloading the state"}))
	})
	if _, isLocal := errors.AsType[*os.PathError](err); isLocal {
		return fmt.Errorf("copy the state to a temporary file (set TMPDIR to use another directory): %w", err)
	}
	return err
}

// errOldCommand replaces fsm.ErrNewerState, whose advice is meant for nodes.
var errOldCommand = errors.New("this pier command is too old for the cluster's state; " +
	"upgrade it to the version that the nodes run")

// openStateFile opens a copy of a cluster's state.
func openStateFile(path string) (*fsm.Machine, error) {
	state, err := fsm.Open(fsm.Config{Path: path})
	if errors.Is(err, fsm.ErrNewerState) {
		return nil, errOldCommand
	}
	return state, err
}

// spool stores what fill writes under name in the backup's folder. The data goes through a file in
// tempDir, because the target needs to know the size in advance.
func (r *run) spool(ctx context.Context, to files, tempDir, name string, fill func(io.Writer) error) error {
	tempPath := filepath.Join(tempDir, name)
	if err := writeFile(tempPath, fill); err != nil {
		return err
	}

	info, err := os.Stat(tempPath)
	if err != nil {
		return err
	}

	copyTemp := func(w io.Writer) error { return copyFile(ctx, w, directory(tempDir), name) }
	return r.retries.do(ctx, func() error { return to.write(ctx, r.point.file(name), info.Size(), copyTemp) })
}
