package bucket

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
	"pier/internal/wait"
)

const (
	// After a change, a snapshot follows the previous one by snapshotInterval, or by snapshotFactor times its duration.
	snapshotInterval = 5 * time.Minute
	snapshotFactor   = 20
	// A snapshot begins once no queued upload has finished for maxQueueWait. It then waits up to maxUploadWait for the
	// large blobs that are being sent, or up to stopUploadWait if the node is stopping.
	maxQueueWait   = 3 * stepInDelay
	maxUploadWait  = 5 * time.Minute
	stopUploadWait = 3 * time.Second
	// maxNamed is how many incomplete images the record of a snapshot names.
	maxNamed = 100

	// cloneDelay is how long a new leader deletes nothing, so that a clone of the cluster can see its notice.
	cloneDelay = 10 * time.Minute

	day = 24 * time.Hour
)

// leader takes the snapshots and deletes objects, while this node leads the cluster.
type leader struct {
	*session
	// notice names this node's first notice as the leader, and announced is when it was written, or zero.
	notice    string
	announced time.Time

	// Every cleanup leaves a notice, so one that fails is repeated less and less often.
	cleanupErr   error
	cleanupPause time.Duration
	nextCleanup  time.Time
}

// step does the leader's most urgent job: its first notice, then a snapshot that is due, and otherwise the cleanup.
func (l *leader) step(ctx context.Context) error {
	if !l.cfg.Log.Leading() {
		*l = leader{session: l.session}
		return nil
	}
	if !l.isHealthy() {
		return nil
	}

	if l.announced.IsZero() {
		l.notice = cmp.Or(l.notice, randomName())
		if err := l.announceAs(ctx, l.folder, l.notice, nil); err != nil {
			return err
		}
		l.announced = time.Now()
	}

	progress, err := l.cfg.State.BucketProgress()
	if err != nil {
		return err
	}

	// The daily listing belongs to the cleanup. Whatever holds that up must not hide losses too.
	nextListing := progress.Cleanup.NextListing
	if isOverdue := nextListing > 0 && progress.Hour > nextListing+1; isOverdue && time.Since(l.Scrub().Began) > day {
		l.startScrub(false)
	}

	if !isSnapshotDue(progress) {
		return l.cleanUpWithBackoff(ctx, progress)
	}

	if err := l.awaitUploads(ctx); err != nil || !l.cfg.Log.Leading() {
		return err
	}
	return l.changeSnapshots(ctx, l.snapshot)
}

func isSnapshotDue(progress fsm.BucketProgress) bool {
	last := progress.Snapshot
	age := time.Since(fsm.FromMillis(last.Time)).Abs()
	interval := max(snapshotInterval, snapshotFactor*last.Took)

	isOutdated := progress.HasChanges || last.Missing > 0
	return progress.SnapshotRequestIndex > last.Index || age >= day || (isOutdated && age >= interval)
}

// awaitUploads waits for the blobs that are already queued, so that the snapshot has few to copy.
func (l *leader) awaitUploads(ctx context.Context) error {
	index := l.cfg.State.AppliedIndex()
	var last fsm.ObjectTotal
	var lastChange time.Time

	for l.cfg.Log.Leading() {
		began := time.Now()

		var waiting fsm.ObjectTotal
		for blob, err := range l.cfg.State.BlobsOutsideBucket("") {
			if err != nil {
				return err
			}
			if blob.Since <= index {
				waiting.Count++
				waiting.Bytes += blob.Size
			}
		}

		if waiting != last || !l.isHealthy() {
			last = waiting
			lastChange = began
		}
		if waiting.Count == 0 || time.Since(lastChange) > maxQueueWait {
			break
		}

		if err := wait.Sleep(ctx, time.Second+snapshotFactor*time.Since(began)); err != nil {
			return err
		}
	}
	return nil
}

// checkTrusted returns nil if this node may base a snapshot or a deletion on its state, and the session is current.
func (s *session) checkTrusted(ctx context.Context) error {
	if err := s.cfg.State.WaitChecked(ctx); err != nil {
		return err
	}
	if err := s.cfg.Log.Current(ctx); err != nil {
		return err
	}
	if s.session() != s {
		return fsm.ErrBucketChanged
	}
	return nil
}

// changeSnapshots runs one change to the snapshots' folder at a time, and cancels it if this node stops leading. The
// folder's lock keeps out only other clusters, so that a failed leader's lock doesn't block its successor.
func (s *session) changeSnapshots(ctx context.Context, change func(context.Context, *s3.Folder) error) error {
	if err := s.snapshotting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.snapshotting.Release(1)

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	watching.Go(func() {
		_ = wait.Retry(ctx, 100*time.Millisecond, func() bool { return !s.cfg.Log.Leading() })
		cancel()
	})
	return change(ctx, s.folder.Sub(SnapshotsFolder))
}

// adoptUploads waits for the uploads of the large blobs in a snapshot's state, and adds their objects to that state, so
// that the snapshot needn't send them a second time. It reports whether it has given up while uploads were running.
func (s *session) adoptUploads(ctx context.Context, copied *fsm.Machine) (isOverdue bool, err error) {
	var large []digest.Digest
	for blob, err := range copied.BlobsOutsideBucket("") {
		if err != nil {
			return false, err
		}
		if blob.Size > s3.StreamedPart {
			large = append(large, blob.Digest)
		}
	}

	// The snapshot also waits for the check of an object whose blob was pushed again. In the end it relies on such an
	// object, as the previous snapshot did, or else a client could keep all snapshots incomplete by pushing in a loop.
	isUnchecked := func(d digest.Digest) bool {
		_, object, _ := s.cfg.State.Object(d)
		return object.Unchecked
	}
	isPending := func(d digest.Digest) bool { return s.isWaiting(d) || isUnchecked(d) }
	isInSnapshot := func(d digest.Digest) bool { return slices.Contains(large, d) }

	for began := time.Now(); slices.ContainsFunc(large, isPending); {
		// This is long enough for the upload of a new blob to begin.
		if err := wait.Sleep(ctx, 2*time.Second); err != nil {
			return false, err
		}

		isUploading := slices.ContainsFunc(s.clusterUploads(ctx), isInSnapshot)
		if !isUploading && !slices.ContainsFunc(large, isUnchecked) {
			break
		}
		if time.Since(began) > maxUploadWait || s.isStopping.Load() {
			isOverdue = isUploading
			break
		}
	}

	var objects []fsm.Object
	for _, d := range large {
		if _, object, _ := s.cfg.State.Object(d); object.Status == model.ObjectStored {
			objects = append(objects, object)
		}
	}
	return isOverdue, copied.AdoptObjects(objects)
}

// snapshot writes the state to the snapshots' folder, and records that it has done so.
func (s *session) snapshot(ctx context.Context, folder *s3.Folder) error {
	// A cluster that has been replaced must not write the newest snapshot.
	if err := s.check(ctx); err != nil {
		return err
	}
	if err := s.checkTrusted(ctx); err != nil {
		return err
	}

	progress, err := s.cfg.State.BucketProgress()
	if err != nil {
		return err
	}

	index := s.cfg.State.AppliedIndex()
	var isOverdue bool
	prepare := func(copied *fsm.Machine) (maxCopy int64, err error) {
		isOverdue, err = s.adoptUploads(ctx, copied)
		if isOverdue {
			return s3.StreamedPart, err
		}
		return math.MaxInt64, err
	}

	record, missing, err := s.cfg.Snapshots.Take(ctx, folder, s.record.Settings.EncryptTo, prepare)
	if err != nil {
		return fmt.Errorf("take a snapshot: %w", err)
	}

	// A snapshot that has gone ahead of an upload answers no request, so `pier storage bucket sync` waits for the next
	// one.
	record.Index = index
	if isOverdue && len(missing) > 0 {
		record.Index = max(progress.Snapshot.Index, s.record.Since)
	}

	names, err := s.imagesWith(missing[:min(len(missing), maxNamed)]...)
	if err != nil {
		return err
	}

	record.Incomplete = names[:min(len(names), maxNamed)]
	if len(missing) > 0 {
		s.cfg.Logger.Warn("the snapshot is incomplete", "images", record.Incomplete)
	}
	return s.propose(ctx, record)
}

// SnapshotBeforeStop takes a snapshot if this is the only node, and it has changes that the bucket lacks. It returns
// the errors of the state, the log and the bucket.
func (b *Bucket) SnapshotBeforeStop(ctx context.Context) error {
	s := b.session()
	if s.record.Mode != model.BucketActive || len(b.Blobs.Layout().Nodes()) != 1 {
		return nil
	}
	if err := s.unreachable(); err != nil {
		return err
	}
	if err := b.cfg.Log.Current(ctx); err != nil {
		return err
	}

	if progress, err := b.cfg.State.BucketProgress(); err != nil || !progress.HasChanges {
		return err
	}

	defer time.AfterFunc(stopUploadWait, func() { b.isStopping.Store(true) }).Stop()
	return s.changeSnapshots(ctx, s.snapshot)
}

// finishLeaving removes the bucket from the state once every blob has a write quorum of replicas.
func (s *session) finishLeaving(ctx context.Context) error {
	if !s.cfg.Log.Leading() || s.Blobs.IsFetching() {
		return nil
	}
	if err := s.checkTrusted(ctx); err != nil {
		return err
	}

	began := time.Now()
	short, err := s.Blobs.NeedsBucket(ctx)
	if err != nil {
		return err
	}
	if short.Blobs > 0 {
		return wait.Sleep(ctx, 4*time.Since(began))
	}

	for err == nil && s.session() == s {
		err = s.propose(ctx, fsm.DropObjects{Since: s.record.Since})
	}
	return err
}
