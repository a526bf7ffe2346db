package backup

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Each key lists the clusters of a target's daily backups, oldest first, with ? for a damaged summary. The value has
// the days of the backups that a restore without a time may mean.
func TestRestoreDoesNotGuessBetweenClusters(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2025, time.March, n, 3, 0, 0, 0, time.UTC) }

	for clusters, want := range map[string][]int{
		"a": {1}, "a a a": {3}, "?": {1}, "a a b": {3, 2}, "a b a c": {4, 3, 2}, "a a ?": {3, 2}, "? ? a": {3, 2, 1},
	} {
		dir := t.TempDir()
		for i, cluster := range strings.Fields(clusters) {
			point := Point{Time: day(i + 1), Cluster: cluster}
			summary, err := json.Marshal(point)
			if cluster == "?" {
				summary = []byte("damaged")
			}

			path := filepath.Join(dir, point.file(summaryFile))
			if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, summary, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		target := &Target{files: directory(dir)}

		chosen, err := target.Choose(t.Context(), time.Time{})
		candidates := []Point{chosen}
		if ambiguous, ok := errors.AsType[*AmbiguousError](err); ok {
			candidates = ambiguous.Candidates
		}

		isOfDay := func(p Point, n int) bool { return p.Time.Equal(day(n)) }
		if !slices.EqualFunc(candidates, want, isOfDay) || (err == nil) != (len(want) == 1) {
			t.Errorf("among the backups of %q, the candidates are %+v (%v), want the days %v", clusters, candidates, err, want)
		}

		for at, n := range map[time.Time]int{day(want[0]): want[0], day(1).Add(time.Hour): 1} {
			if chosen, err := target.Choose(t.Context(), at); !isOfDay(chosen, n) {
				t.Errorf("among the backups of %q, %s selects %+v (%v), want that of day %d", clusters, at, chosen, err, n)
			}
		}

		if _, err := target.Choose(t.Context(), day(9)); (err == nil) != (len(want) == 1) {
			t.Errorf("among the backups of %q, a later time yields %v, want an error for several clusters", clusters, err)
		}
	}
}
