package images_test

import (
	"context"
	"testing"
	"time"

	"pier/images"
)

func TestGarbageCollectionInStepsFreesTheForecastBytes(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		expireUntagged(r.Fixture)
		r.push("latest")
		r.push("latest")

		days, err := r.all.Catalog.Reclaimable(ctx, r.viewer, "app")
		r.Must(days, err)

		step := images.Step{Until: time.Now().Add(-time.Second)}
		var freed int64
		steps := 0

		for ; steps == 0 || step.Resume != ""; steps++ {
			collected, err := r.repos.Collect(ctx, r.caller, "app", images.CollectUnreferenced, step)
			r.Must(collected, err)
			freed += collected.Freed
			step.Resume = collected.Resume
		}

		if steps < 2 || freed != days[0].Bytes {
			t.Errorf("garbage collection took %d steps and freed %d bytes, want at least 2 steps and the forecast %v",
				steps, freed, days)
		}
	})
}
