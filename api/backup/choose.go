package backup

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// AmbiguousError means that a target's newest backup may not be the one to restore. A node that has lost its disk
// starts as a new, empty cluster, which the next scheduled backup then saves beside the lost one.
type AmbiguousError struct {
	// Candidates has the newest backup of each cluster, the newest of them first. It also has each backup with a damaged
	// summary, whose cluster is unknown.
	Candidates []Point
}

func (e *AmbiguousError) Error() string {
	return fmt.Sprintf("the backups may be from %d different clusters", len(e.Candidates))
}

// Choose returns the backup to restore. It is like Find, but unless the time is exactly that of a backup, it returns an
// *AmbiguousError if the backups up to that time aren't known to be from one cluster.
func (t *Target) Choose(ctx context.Context, at time.Time) (Point, error) {
	newest, err := t.Find(ctx, at)
	if err != nil || newest.Time.Equal(at) {
		return newest, err
	}

	points, err := t.Points(ctx)
	if err != nil {
		return Point{}, err
	}
	points = slices.DeleteFunc(points, func(p Point) bool { return p.Time.After(newest.Time) })

	var candidates []Point
	for _, point := range slices.Backward(points) {
		isNewerOfSameCluster := func(p Point) bool { return !p.Damaged && p.Cluster == point.Cluster }
		if point.Damaged || !slices.ContainsFunc(candidates, isNewerOfSameCluster) {
			candidates = append(candidates, point)
		}
	}

	if len(candidates) > 1 {
		return Point{}, &AmbiguousError{Candidates: candidates}
	}
	return newest, nil
}
