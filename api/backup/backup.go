package backup

import (
	"bytes"
	"cmp"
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
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/s3"
	"pier/internal/wait"
)

const (
	// defaultConcurrency is how many blobs are backed up or restored in parallel.
	defaultConcurrency = 4
	// holdHours is the number of hours, including the current one, for which a backup asks the cluster to keep all images.
	holdHours = 2
	// holdRenewalInterval is how often a backup renews its hold, which keeps garbage collection from removing images. A
	// hold expires ten minutes after its last renewal.
	holdRenewalInterval = 3 * time.Minute
	// releaseTimeout limits how long a finished or canceled backup tries to release its hold or its lock.
	releaseTimeout = 10 * time.Second
)

// Progress is a callback that is told how many bytes of blobs have been processed, out of the total. It may be called
// concurrently.
type Progress func(done, total int64)

// UnknownTotal is the total of a step whose size isn't known in advance.
const UnknownTotal = -1

// StepProgress is a callback that is told which step is running, and how much of it is done. Each step has its own
// unit, and total may be UnknownTotal. The callback may be called concurrently.
type StepProgress func(done, total int64, step string)

func (p StepProgress) report(done, total int64, step string) {
	if p != nil {
		p(done, total, step)
	}
}

// Source supplies the content of a backup. Its methods behave like those of *client.Client.
type Source interface {
	ReadState(ctx context.Context, w io.Writer) error
	OpenBlob(ctx context.Context, d digest.Digest) (io.ReadCloser, error)
	ReadBlobs(ctx context.Context, digests []digest.Digest) (map[digest.Digest][]byte, error)
	PullManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
}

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

// hold keeps the cluster's garbage collection from removing images, and renews that request until release is called.
func hold(ctx context.Context, from *client.Client) (release func(), err error) {
	request := client.HoldRequest{Backup: uuid.NewString(), Hours: holdHours}
	if err := client.HoldImages.Run(ctx, from, request); err != nil {
		return nil, err
	}

	ctx, stopRenewing := context.WithCancel(ctx)
	waitForRenewal := renewEvery(ctx, holdRenewalInterval, func() {
		ctx, cancel := context.WithTimeout(ctx, holdRenewalInterval)
		defer cancel()

		_ = client.HoldImages.Run(ctx, from, request) // The hold lasts long enough for the next renewal to try again.
	})

	release = func() {
		stopRenewing()
		waitForRenewal()

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()

		// A request for zero hours releases the hold. If the request fails, the hold expires by itself.
		request.Hours = 0
		_ = client.HoldImages.Run(ctx, from, request)
	}
	return release, nil
}

// renewEvery calls renew periodically in a goroutine, until ctx is canceled. After canceling ctx, the caller must call
// finish, which waits for that goroutine to exit.
func renewEvery(ctx context.Context, interval time.Duration, renew func()) (finish func()) {
	var running sync.WaitGroup
	running.Go(func() { wait.Every(ctx, interval, renew) })
	return running.Wait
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

// stepWriter reports that a step of unknown length is still running whenever it is written to.
type stepWriter struct {
	onStep StepProgress
	step   string
}

func (w stepWriter) Write(p []byte) (int, error) {
	w.onStep.report(0, UnknownTotal, w.step)
	return len(p), nil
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
