package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/disk"
)

// Keep says how many points stay: one for each of the last days, weeks and months. The newest always stays.
type Keep struct{ days, weeks, months int }

// ParseKeep parses a list such as 7d,4w,12m.
func ParseKeep(text string) (Keep, error) {
	var k Keep
	if text == "" {
		return k, nil
	}
	units := map[byte]*int{'d': &k.days, 'w': &k.weeks, 'm': &k.months}
	for part := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(part[:max(len(part)-1, 0)])
		if err != nil || n < 1 || units[part[len(part)-1]] == nil {
			return k, fmt.Errorf("%q: want numbers of days, weeks and months, such as 7d,4w,12m", text)
		}
		*units[part[len(part)-1]] = n
	}
	return k, nil
}

// choose returns the times of the points to keep. The argument points is ordered by time. All points of other clusters
// stay: these clusters may use the same target with another rule. A damaged point stays, since it may be one of them. A
// point without a cluster ID was made in the first second of a cluster. It is handled like the points of the given
// cluster.
func (k Keep) choose(points []Point, cluster string) map[time.Time]bool {
	var own []Point
	out := make(map[time.Time]bool)
	for _, p := range points {
		if cmp.Or(p.Cluster, cluster) == cluster && !p.Damaged {
			own = append(own, p)
		} else {
			out[p.Time] = true
		}
	}
	for _, rule := range []struct {
		n      int
		period func(t time.Time) string
	}{
		{k.days, func(t time.Time) string { return t.Format(time.DateOnly) }},
		{k.weeks, func(t time.Time) string { year, week := t.ISOWeek(); return fmt.Sprint(year, week) }},
		{k.months, func(t time.Time) string { return t.Format("2006-01") }},
	} {
		seen := make(map[string]bool)
		for i := len(own) - 1; i >= 0 && len(seen) <= rule.n; i-- {
			if p := rule.period(own[i].Time); !seen[p] {
				if seen[p] = true; len(seen) <= rule.n {
					out[own[i].Time] = true
				}
			}
		}
	}
	return out
}

// RunAndExpire makes a backup, and then removes the points that k doesn't keep. If the disk is full, it removes them
// first. It returns the errors of Run and Expire.
func (t *Target) RunAndExpire(ctx context.Context, from *client.Client, k Keep, progress Progress) (Point, error) {
	p, err := t.Run(ctx, from, progress)
	if isFull(err) && k != (Keep{}) {
		status, failed := client.GetStatus.Do(ctx, from, client.None{})
		if failed == nil {
			failed = t.Expire(ctx, k, status.ClusterID)
		}
		if failed != nil {
			return p, fmt.Errorf("%w\nold backups can't be removed: %w", err, failed)
		}
		p, err = t.Run(ctx, from, progress)
	}
	if err != nil {
		return p, err
	}
	if err := t.Expire(ctx, k, p.Cluster); err != nil {
		return p, fmt.Errorf("remove old backups: %w", err)
	}
	return p, nil
}

// isFull reports whether a write failed because the target is full or has reached a quota.
func isFull(err error) bool {
	refused, _ := errors.AsType[minio.ErrorResponse](err)
	switch refused.Code {
	case "QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull": // of Ceph and MinIO
		return true
	}
	return disk.IsFull(err)
}

// Expire removes the points of a cluster that k doesn't keep, the parts of unfinished points, and blobs that no point
// needs. The zero Keep keeps all. Expire returns a *disk.ForeignError if the target has other files and no mark.
func (t *Target) Expire(ctx context.Context, k Keep, cluster string) (err error) {
	if k == (Keep{}) {
		return nil
	}
	ctx, unlock, err := t.lock(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	points, err := t.Points(ctx)
	if err != nil {
		return err
	}
	stays, needed, folders := k.choose(points, cluster), make(map[string]bool), make(map[string]bool)
	need := func(b digest.Digest, _ int64) error { needed[blobFile(b)] = true; return nil }
	for _, p := range points {
		if !stays[p.Time] {
			continue
		}
		folders[path.Base(p.file(""))] = true
		if err := t.blobs(ctx, p, need); err != nil {
			list := p.file(listFile)
			return fmt.Errorf(
				"read %s: %w; if `pier backup verify` finds it damaged, no old backup is removed until you delete %s "+
					"from %s", list, err, path.Dir(list), t.name)
		}
	}
	old, err := t.list(ctx, "points")
	if err != nil {
		return err
	}
	for name := range old {
		if !isPointName(name) { // a user may have renamed a point to keep it; other folders have no list
			_ = t.readList(ctx, path.Join("points", name, listFile), need)
		} else if !folders[name] {
			if err := t.removePoint(ctx, path.Join("points", name)); err != nil {
				return err
			}
		}
	}
	for _, folder := range blobFolders() {
		if err := t.expireBlobs(ctx, folder, needed); err != nil {
			return err
		}
	}
	return nil
}

// removePoint removes the files that a backup writes to a point's folder. The summary goes first, since a folder
// without a summary isn't a point.
func (t *Target) removePoint(ctx context.Context, folder string) error {
	stored, err := t.list(ctx, folder)
	if errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	var names []string
	for _, file := range []string{summaryFile, listFile, stateFile, stateFile + suffix} {
		for _, name := range []string{file, file + disk.TempSuffix} {
			if _, ok := stored[name]; ok {
				names = append(names, name)
			}
		}
	}
	return removeFolder(ctx, t, folder, names...)
}

func (t *Target) expireBlobs(ctx context.Context, folder string, needed map[string]bool) error {
	stored, err := t.list(ctx, folder)
	for name := range stored {
		if b, ok := blobOf(path.Join(folder, name)); ok && !needed[blobFile(b)] {
			err = errors.Join(err, t.remove(ctx, path.Join(folder, name)))
		}
	}
	return err
}
