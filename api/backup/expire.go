package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/disk"
	"pier/internal/s3"
)

// Keep is a retention policy for backups. It says how many daily, weekly and monthly backups to keep. The newest backup
// and the newest complete one are always kept, and the zero value keeps all backups.
type Keep struct{ days, weeks, months int }

// ParseKeep parses a retention policy such as "7d,4w,12m", which keeps 7 daily, 4 weekly and 12 monthly backups. An
// empty string yields the zero Keep. ParseKeep fails unless each item is a positive number followed by d, w or m.
func ParseKeep(text string) (Keep, error) {
	if text == "" {
		return Keep{}, nil
	}

	var keep Keep
	fields := map[string]*int{"d": &keep.days, "w": &keep.weeks, "m": &keep.months}

	for item := range strings.SplitSeq(text, ",") {
		unitStart := max(len(item)-1, 0)
		count, err := strconv.Atoi(item[:unitStart])
		field, isUnit := fields[item[unitStart:]]
		if err != nil || count < 1 || !isUnit {
			return Keep{}, fmt.Errorf("%q: want numbers of days, weeks and months, such as 7d,4w,12m", text)
		}
		if *field != 0 {
			return Keep{}, fmt.Errorf("%q: give only one number each for days, weeks and months", text)
		}

		*field = count
	}

	return keep, nil
}

// anyCluster takes the place of a cluster's ID, to expire the backups of all clusters.
const anyCluster = "*"

// choose returns the times of the backups to keep. points must be sorted oldest first.
//
// The policy applies only to the backups of the given cluster, because other clusters may share the target and have
// policies of their own. A backup with a damaged summary is kept too, since its cluster is unknown.
func (k Keep) choose(points []Point, cluster string) map[time.Time]bool {
	kept := make(map[time.Time]bool)

	var own []Point
	for _, p := range points {
		// Up to version 1.0.0-rc.1, a backup that was made within a second of a cluster's creation has no cluster ID. It
		// counts as this cluster's.
		isOwn := p.Cluster == cluster || p.Cluster == "" || cluster == anyCluster
		if isOwn && !p.Damaged {
			own = append(own, p)
		} else {
			kept[p.Time] = true
		}

		// Snapshots replace each other as they are taken, so those that are left were spared for a reason.
		if cluster == anyCluster && p.Time.AddDate(0, 0, k.days).After(time.Now()) {
			kept[p.Time] = true
		}
	}

	keepNewestPerPeriod(kept, own, k.days, dayOf)
	keepNewestPerPeriod(kept, own, k.weeks, weekOf)
	keepNewestPerPeriod(kept, own, k.months, monthOf)

	complete := slices.DeleteFunc(own, func(p Point) bool { return len(p.Missing) > 0 })
	keepNewestPerPeriod(kept, complete, 1, dayOf)

	return kept
}

// keepNewestPerPeriod adds the newest backup in each day, week or month to kept, going back count such periods. Periods
// without a backup are skipped. points must be sorted oldest first.
func keepNewestPerPeriod(kept map[time.Time]bool, points []Point, count int, periodOf func(time.Time) string) {
	seen := make(map[string]bool)
	for _, p := range slices.Backward(points) {
		if len(seen) >= count {
			return
		}

		period := periodOf(p.Time)
		if !seen[period] {
			seen[period] = true
			kept[p.Time] = true
		}
	}
}

func dayOf(t time.Time) string { return t.Format(time.DateOnly) }

func weekOf(t time.Time) string {
	year, week := t.ISOWeek()
	return fmt.Sprint(year, week)
}

func monthOf(t time.Time) string { return t.Format("2006-01") }

// RunAndExpire makes a backup, and then deletes the backups that the policy doesn't keep. If the target turns out to be
// full, RunAndExpire deletes those backups first and tries once more. It fails if Run or Expire fails.
func (t *Target) RunAndExpire(ctx context.Context, from *client.Client, keep Keep, progress Progress) (Point, error) {
	point, err := t.Run(ctx, from, progress)
	if isFull(err) && keep != (Keep{}) {
		if expireErr := t.freeSpace(ctx, from, keep); expireErr != nil {
			return point, fmt.Errorf("%w\nold backups can't be removed: %w", err, expireErr)
		}

		point, err = t.Run(ctx, from, progress)
	}
	if err != nil {
		return point, err
	}

	if err := t.Expire(ctx, keep, point.Cluster); err != nil {
		return point, fmt.Errorf("remove old backups: %w", err)
	}

	return point, nil
}

// WouldExpire returns the backups that RunAndExpire would delete now for the cluster with the given ID, oldest first.
// It changes nothing, and fails if the backups can't be listed, or if the newest is dated far in the future.
func (t *Target) WouldExpire(ctx context.Context, keep Keep, cluster string) ([]Point, error) {
	if keep == (Keep{}) {
		return nil, nil
	}

	points, err := t.Points(ctx)
	if errors.Is(err, errNoBackup) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	next, err := t.timeAfter(points[len(points)-1])
	if err != nil {
		return nil, err
	}

	kept := keep.choose(append(points, Point{Time: next, Cluster: cluster}), cluster)
	return slices.DeleteFunc(points, func(p Point) bool { return kept[p.Time] }), nil
}

// freeSpace expires the old backups of the cluster that the client is connected to.
func (t *Target) freeSpace(ctx context.Context, from *client.Client, keep Keep) error {
	status, err := client.GetStatus.Do(ctx, from, client.None{})
	if err != nil {
		return err
	}

	return t.Expire(ctx, keep, status.ClusterID)
}

// isFull reports whether a write failed because the target is full or has reached a quota.
func isFull(err error) bool { return s3.IsFull(err) || disk.IsFull(err) }

// Expire applies a retention policy to the backups of the cluster with the given ID. It also deletes unfinished
// backups, and the blobs that no remaining backup needs. If keep is the zero value, Expire does nothing.
//
// Expire returns a *disk.ForeignError if the target contains other files but no marker file. If it can't tell which
// blobs a retained backup needs, it fails without deleting anything. It also fails, and deletes nothing more, if it has
// lost its lock or another backup has appeared.
func (t *Target) Expire(ctx context.Context, keep Keep, cluster string) (err error) {
	if keep == (Keep{}) {
		return nil
	}

	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	listed, err := listFolder(ctx, t, "points")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the backups at %s: %w", t.name, err)
	}
	e := expiry{Target: t, listed: listed}

	neededBlobs, err := e.expirePoints(ctx, keep, cluster)
	if err != nil {
		return err
	}

	for _, folder := range blobFolders() {
		if err := e.expireBlobs(ctx, folder, neededBlobs); err != nil {
			return err
		}
	}

	// A pause just before the last deletion must not go unreported.
	return e.confirm(ctx)
}

// expiry is one run of Expire. The process can be paused at any point, for long enough that another one takes the lock
// and writes a backup. An expiry therefore lists files first, then calls confirm, and deletes only what it has listed.
type expiry struct {
	*Target
	// listed holds the entries of points/ from before the expiry has read any backup.
	listed map[string]int64
}

// confirm returns an error unless the expiry is still the only writer, and knows all backups.
func (e expiry) confirm(ctx context.Context) error {
	// A running backup has no folder until it has copied its blobs, so only its lock shows it.
	if e.bucket != nil {
		if err := e.bucket.checkOtherLocks(ctx, e.bucket.lockFile); err != nil {
			return err
		}
	}

	names, err := listFolder(ctx, e, "points")
	if err != nil {
		return err
	}
	for name := range names {
		if _, isKnown := e.listed[name]; !isKnown {
			return fmt.Errorf("points/%s has appeared in %s meanwhile; check it with `pier backup verify`", name, e.name)
		}
	}

	return e.confirmLock(ctx)
}

// expirePoints deletes the folders of expired and unfinished backups. It returns the blobs that the
// remaining backups need.
func (e expiry) expirePoints(ctx context.Context, keep Keep, cluster string) (*digestMap[bool], error) {
	points, err := e.Points(ctx)
	if err != nil {
		return nil, err
	}

	neededBlobs := new(digestMap[bool])
	markNeeded := func(d digest.Digest, _ int64) error {
		neededBlobs.set(d, true)
		return nil
	}

	keptTimes := keep.choose(points, cluster)
	keptFolders := make(map[string]bool)
	for _, p := range points {
		if !keptTimes[p.Time] {
			continue
		}

		keptFolders[p.folder()], err = e.readKeptList(ctx, p, markNeeded)
		if err != nil {
			return nil, err
		}
	}

	var expired []string
	for name := range e.listed {
		folder := path.Join("points", name)

		switch {
		case !isPointName(name):
			if err := e.readRenamedList(ctx, folder, markNeeded); err != nil {
				return nil, fmt.Errorf("can't tell which layers the backup in %s needs: %w; if the error persists, "+
					"no old backup is removed until you repair that folder or move it out of %s", folder, err, e.name)
			}

		case !keptFolders[folder]:
			expired = append(expired, folder)
		}
	}

	for _, folder := range expired {
		if err := e.confirm(ctx); err != nil {
			return nil, err
		}
		if err := e.removePoint(ctx, folder); err != nil {
			return nil, err
		}
	}

	return neededBlobs, nil
}

// readKeptList calls fn for each blob of a backup that the policy keeps. It reports false if only the summary is left,
// which is the backup's newest file, and thus the last that a lifecycle rule deletes.
func (t *Target) readKeptList(ctx context.Context, p Point, fn func(digest.Digest, int64) error) (bool, error) {
	err := t.blobs(ctx, p, fn)
	if err == nil {
		return true, nil
	}
	if s3.IsRequestError(err) {
		return false, fmt.Errorf("read %s: %w", p.file(listFile), err)
	}

	stored, listErr := listFolder(ctx, t, p.folder())
	if listErr != nil || (errors.Is(err, fs.ErrNotExist) && len(stored) <= 1) {
		return false, listErr
	}

	return false, fmt.Errorf("read %s: %w; if `pier backup verify` finds it damaged, "+
		"no old backup is removed until you delete %s from %s", p.file(listFile), err, p.folder(), t.name)
}

// readRenamedList calls fn for each blob of a backup that a user has renamed to preserve it. If the folder isn't a
// backup itself, the backups may be in its subfolders.
func (t *Target) readRenamedList(ctx context.Context, folder string, fn func(digest.Digest, int64) error) error {
	stored, err := listFolder(ctx, t, folder)
	if errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}

	for _, name := range []string{listFile, stateFile, stateFile + ageSuffix} {
		if _, isBackup := stored[name]; isBackup {
			return t.readList(ctx, path.Join(folder, listFile), fn)
		}
	}

	for name := range stored {
		if err := t.readRenamedList(ctx, path.Join(folder, name), fn); err != nil {
			return err
		}
	}
	return nil
}

// removePoint deletes a backup's folder, but leaves any files in it that Pier didn't write. The summary is deleted
// first, so that a partly deleted backup is never mistaken for a complete one.
func (t *Target) removePoint(ctx context.Context, folder string) error {
	stored, err := listFolder(ctx, t, folder)
	if errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}

	var names []string
	for _, file := range pointFiles {
		for _, name := range []string{file, file + disk.TempSuffix} {
			if _, ok := stored[name]; ok {
				names = append(names, name)
			}
		}
	}

	return removeFolder(ctx, t, folder, names...)
}

// expireBlobs deletes every blob in a folder unless the blob is in needed. It continues if a file can't be
// deleted.
func (e expiry) expireBlobs(ctx context.Context, folder string, needed *digestMap[bool]) error {
	// Some file systems skip entries if a folder changes while it is being read, so delete the files afterwards.
	var expired []string
	err := e.scan(ctx, folder, func(name string, _ int64) {
		file := folder + "/" + name
		if d, ok := blobOf(file); ok && !needed.get(d) {
			expired = append(expired, file)
		}
	})
	if err != nil {
		return err
	}

	var errs []error
	var done int64
	for batch := range slices.Chunk(expired, deletionBatch) {
		if err := ctx.Err(); err != nil {
			return err
		}

		e.OnStep.report(done, int64(len(expired)), "removing expired files")
		done += int64(len(batch))

		// An outage can outlast the lock, so each attempt needs a confirmation of its own.
		once := expiry{Target: e.withoutRetries(), listed: e.listed}
		var refusals []error
		err := e.retries.do(ctx, func() (err error) {
			refusals, err = once.removeBatch(ctx, batch)
			return err
		})
		if err != nil {
			return err
		}
		errs = append(errs, refusals...)
	}

	return errors.Join(errs...)
}

// deletionBatch is how many blobs are deleted at once, after one confirmation.
const deletionBatch = 16

// removeBatch confirms the expiry, and then deletes files concurrently, so that no deletion begins long after its
// confirmation. A later backup can reuse any blob that still exists. refusals has the errors that concern only one
// file, and err those after which the other files would fail too.
func (e expiry) removeBatch(ctx context.Context, batch []string) (refusals []error, err error) {
	if err := e.confirm(ctx); err != nil {
		return nil, err
	}

	errs := make([]error, len(batch))
	var deletions sync.WaitGroup
	for i, file := range batch {
		deletions.Go(func() { errs[i] = e.remove(ctx, file) })
	}
	deletions.Wait()

	if i := slices.IndexFunc(errs, isTemporary); i >= 0 {
		return nil, errs[i]
	}
	return errs, nil
}
