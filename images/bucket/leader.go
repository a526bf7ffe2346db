package bucket

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// After a change, a snapshot follows the previous one by snapshotInterval, or by snapshotFactor times its duration.
	snapshotInterval = 5 * time.Minute
	snapshotFactor   = 20
	// maxUploadWait is how long a snapshot waits for uploads that don't finish. It then copies their blobs itself.
	maxUploadWait = 15 * time.Minute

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
	if !isSnapshotDue(progress) {
		return l.cleanUpWithBackoff(ctx, progress)
	}

	if err := l.awaitUploads(ctx); err != nil || !l.cfg.Log.Leading() {
		return err
	}
	return l.snapshot(ctx)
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
		if waiting.Count == 0 || time.Since(lastChange) > min(3*patienceFor(waiting.Bytes), maxUploadWait) {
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

// snapshot writes the state to the bucket, and records that it has done so.
func (s *session) snapshot(ctx context.Context) error {
	if err := s.snapshotting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.snapshotting.Release(1)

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

	began := time.Now()
	index := s.cfg.State.AppliedIndex()

	// After a takeover, the previous snapshot may have a later state, which is needed to undo a mistake.
	replace := progress.Snapshot.Index > 0

	missing, err := s.cfg.Snapshots.Take(ctx, s.folder.Sub(SnapshotsFolder), s.record.Settings.EncryptTo, replace)
	if err != nil {
		return fmt.Errorf("take a snapshot: %w", err)
	}

	return s.propose(ctx, fsm.RecordSnapshot{
		Index: index, Time: uint64(began.UnixMilli()), Took: time.Since(began), Missing: missing,
	})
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
	return s.snapshot(ctx)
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
