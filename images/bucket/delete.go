package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/s3"
)

const (
	maxDeletions = 16 // concurrent requests
	noticeHours  = 30 * 24
)

// cleanUpWithBackoff calls cleanUpIfDue. After a failure it pauses for up to an hour, and keeps returning that failure.
func (l *leader) cleanUpWithBackoff(ctx context.Context, now fsm.BucketProgress) error {
	if time.Now().Before(l.nextCleanup) {
		return l.cleanupErr
	}

	l.cleanupErr = l.cleanUpIfDue(ctx, now)
	if l.cleanupErr == nil {
		l.cleanupPause = 0
		return nil
	}

	l.cleanupPause = min(2*l.cleanupPause+retryPause, time.Hour)
	l.nextCleanup = time.Now().Add(l.cleanupPause)
	return l.cleanupErr
}

// cleanUpIfDue runs once a day. For early deletions it also runs once an hour or on an administrator's request, but no
// more often, because each deletion makes the running uploads start over (rule 2). It takes these steps:
//
//  1. Stop if this process may be a clone, or if a backup holds the blobs.
//  2. Take a snapshot if the bucket has lost the recorded one.
//  3. Delete the retired objects that are due, and then the expired snapshots.
//  4. In the daily run, compare the listing with the state, and remove old notices.
//  5. Record when the next runs are due.
func (l *leader) cleanUpIfDue(ctx context.Context, now fsm.BucketProgress) error {
	last := now.Cleanup
	isDaily := now.Hour >= last.NextListing

	// An incomplete snapshot allows no further deletions, because the last complete one may need the objects (rule 5).
	if now.Snapshot.Missing > 0 {
		now.Snapshot.Index = last.Index
	}

	hasEarly := len(now.DeleteEarly) > 0 && now.DeleteEarly[0].Through <= now.Snapshot.Index
	isEarly := hasEarly && (now.Hour >= last.NextEarly || now.SnapshotRequestIndex > last.Index)

	// A process that is older than the bucket can't be a clone.
	mayBeClone := l.started.After(fsm.FromMillis(l.record.Created)) && time.Since(l.announced) < cloneDelay
	if (!isDaily && !isEarly) || mayBeClone {
		return nil
	}
	if isHeld, err := l.cfg.State.IsHeld(); isHeld || err != nil {
		return err
	}

	if err := l.replaceLostSnapshot(ctx, now.Snapshot); err != nil {
		return fmt.Errorf("check the last snapshot: %w", err)
	}
	if err := l.deleteDue(ctx, now); err != nil {
		return fmt.Errorf("delete objects: %w", err)
	}
	if err := l.changeSnapshots(ctx, l.cfg.Snapshots.Expire); err != nil {
		return fmt.Errorf("remove old snapshots: %w", err)
	}

	next := fsm.RecordCleanup{Index: now.Snapshot.Index, NextEarly: now.Hour + 1, NextListing: last.NextListing}
	if isDaily {
		if err := errors.Join(l.reconcile(ctx), l.removeOldNotices(ctx)); err != nil {
			return fmt.Errorf("list the objects: %w", err)
		}
		next.NextListing = now.Hour + 24
	}
	return l.propose(ctx, next)
}

// replaceLostSnapshot takes a snapshot unless the recorded one exists. A restore would otherwise fall back to an older
// snapshot, which may need the objects that the recorded one allows to be deleted (rule 5).
func (l *leader) replaceLostSnapshot(ctx context.Context, recorded fsm.RecordSnapshot) error {
	taken := fsm.FromMillis(recorded.Time)
	exists, err := l.cfg.Snapshots.Exists(ctx, l.folder.Sub(SnapshotsFolder), taken)
	if exists || err != nil {
		return err
	}

	l.cfg.Logger.Warn("the bucket has lost the last snapshot, so a new one is being taken", "snapshot", taken,
		"remedy", "remove any lifecycle rule or cleanup job that covers the prefix")
	if err := l.changeSnapshots(ctx, l.snapshot); err != nil {
		return err
	}

	// The new snapshot may be incomplete, so the cleanup has to start over.
	return errors.New("the bucket had lost it, and a new one has been taken")
}

// deleteDue deletes the retired objects whose time is up. It first verifies the state, whose damage could name others.
func (l *leader) deleteDue(ctx context.Context, now fsm.BucketProgress) error {
	if err := l.cfg.State.Verify(ctx); err != nil {
		return err
	}

	var keys []model.ObjectKey
	for key, err := range l.cfg.State.DueObjects(now) {
		if err != nil {
			return err
		}

		if len(keys) == fsm.ObjectBatch {
			if err := l.deleteBatch(ctx, keys); err != nil {
				return err
			}
			keys = nil
		}
		keys = append(keys, key)
	}

	// Even an empty batch leaves a notice, so there is always a recent one.
	return l.deleteBatch(ctx, keys)
}

// deleteBatch writes its notice before it lists the others (rule 6). A takeover does the same, so at least one of the
// two sees the other.
func (l *leader) deleteBatch(ctx context.Context, keys []model.ObjectKey) error {
	if err := l.checkTrusted(ctx); err != nil {
		return err
	}
	if isHeld, err := l.cfg.State.IsHeld(); isHeld || err != nil {
		return cmp.Or(err, fsm.ErrHeld)
	}

	if err := l.announce(ctx, l.folder, keys); err != nil {
		return err
	}
	if err := l.check(ctx); err != nil {
		return err
	}

	deletions, deleting := errgroup.WithContext(ctx)
	deletions.SetLimit(maxDeletions)
	for _, key := range keys {
		deletions.Go(func() error { return l.folder.Delete(deleting, string(key)) })
	}

	if err := deletions.Wait(); err != nil {
		return err
	}
	return l.propose(ctx, fsm.ForgetObjects{Keys: keys})
}

// difference says how a listing of the objects differs from the state.
type difference struct {
	missing  []fsm.Object // recorded, but archived or not listed with that size
	orphans  []fsm.Object // at least a day old, but not recorded
	suspects int64        // the number of objects that are recorded as suspect
}

// compare lists the objects in a folder, and treats the doomed keys as missing.
func (b *Bucket) compare(ctx context.Context, folder *s3.Folder, doomed map[string]bool) (difference, error) {
	type listing struct {
		key  model.ObjectKey
		size int64
	}

	// Hashes keep a million objects within a few dozen megabytes.
	seed := maphash.MakeSeed()
	listed := map[uint64]bool{}

	var found difference
	for entry, err := range folder.List(ctx, blobsFolder, true) {
		if err != nil {
			return difference{}, err
		}

		key := model.ObjectKey(entry.Name)
		listed[maphash.Comparable(seed, listing{key, entry.Size})] = !doomed[entry.Name] && !entry.Archived

		if isOrphan, _ := b.cfg.State.IsOrphan(key); isOrphan && time.Since(entry.Modified) > day {
			found.orphans = append(found.orphans, fsm.Object{Key: key, Size: entry.Size})
		}
	}

	for object, err := range b.cfg.State.AllObjects() {
		if err != nil {
			return difference{}, err
		}
		if object.Status == model.ObjectSuspect {
			found.suspects++
		}
		if !listed[maphash.Comparable(seed, listing{object.Key, object.Size})] {
			found.missing = append(found.missing, object)
		}
	}
	return found, nil
}

// reconcile finds lost objects, and cleans up after interrupted uploads.
func (l *leader) reconcile(ctx context.Context) error {
	orphans, _, err := l.checkListing(ctx)
	if err != nil {
		return err
	}

	for batch := range slices.Chunk(orphans, fsm.ObjectBatch) {
		if err := l.propose(ctx, fsm.RetireObjects{Objects: batch}); err != nil {
			return err
		}
	}

	l.folder.AbortUploads(ctx, blobsFolder, func(name string, began time.Time) bool {
		return model.ObjectKey(name).Digest() != "" && time.Since(began) > 7*day
	})
	return nil
}

// removeOldNotices forgets a notice only on the day after its removal, because a node may just have listed it.
func (l *leader) removeOldNotices(ctx context.Context) error {
	ages, stateErr := l.cfg.State.Notices()
	listed, listErr := listNotices(ctx, l.folder)
	if err := cmp.Or(stateErr, listErr); err != nil {
		return err
	}

	var gone []string
	for name, hours := range ages {
		if hours < noticeHours {
			continue
		}

		if !slices.Contains(listed, name) {
			gone = append(gone, name)
		} else if err := l.folder.Delete(ctx, path.Join(noticesFolder, name)); err != nil {
			return err
		}
	}
	return l.propose(ctx, fsm.RecordNotices{Remove: gone})
}
