package images_test

import (
	"context"
	"testing"
	"time"

	"pier/images"
)

func TestCollectInSteps(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("latest")
		r.push("latest")

		days, err := r.all.Catalog.Reclaimable(ctx, r.viewer, "app")
		r.Must(days, err)

		step := images.Step{Until: time.Now().Add(-time.Second)}
		var freed int64
		steps := 0

		for ; steps == 0 || step.Resume != ""; steps++ {
			collected, err := r.repos.Collect(ctx, r.caller, "app", false, step)
			r.Must(collected, err)
			freed += collected.Freed
			step.Resume = collected.Resume
		}

		if steps < 2 || freed != days[0].Bytes {
			t.Errorf("%d steps freed %d bytes, but the forecast was %v", steps, freed, days)
		}
	})
}
