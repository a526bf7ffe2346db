package images_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/internal/limits"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// watchedContext calls watch whenever its Err method is called, which retention does for each tag.
type watchedContext struct {
	context.Context
	watch func()
}

func (c watchedContext) Err() error {
	c.watch()
	return c.Context.Err()
}

// pushManyTags gives one image in the repository thousands of tags, with names of 30 characters.
func pushManyTags(f *apitest.Fixture, repo oci.Repo, thousands int) {
	body := apitest.EmptyIndex()

	for batch := range thousands {
		push := fsm.PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body}
		for i := range 1000 {
			push.Tags = append(push.Tags, oci.Tag(fmt.Sprintf("build-%04d%03d-0123456789abcdef", batch, i)))
		}
		f.Propose(push)
	}
}

// peakMemory returns by how many bytes the live heap grows at most while work runs.
func peakMemory(ctx context.Context, work func(context.Context)) int64 {
	liveHeap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	liveHeap() // The first collection leaves the contents of sync.Pools alive.
	before := liveHeap()

	var mu sync.Mutex
	var calls, peak int64
	work(watchedContext{ctx, func() {
		mu.Lock()
		defer mu.Unlock()

		if calls++; calls%4000 == 0 {
			peak = max(peak, liveHeap()-before)
		}
	}})
	return peak
}

// This test runs alone, because it measures the heap of the whole process.
func TestRetentionNeedsLittleMemoryForEachTag(t *testing.T) {
	const thousands, maxBytesPerTag = 10, 200

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		node := f.Nodes[0]

		pushManyTags(f, "app", thousands)
		time.Sleep(time.Second)
		f.PushArtifact("app", apitest.Runnable("newest"))

		policy := fsm.Policy{Pattern: "app", KeepLast: 1}
		f.Propose(fsm.PutPolicy{Policy: policy})

		check := func(name string, work func(context.Context)) {
			perTag := peakMemory(t.Context(), work) / (1000 * thousands)
			t.Logf("%s takes %d bytes for each tag", name, perTag)

			if perTag <= 0 || perTag > maxBytesPerTag {
				t.Errorf("%s takes %d bytes for each tag, want 1 to %d", name, perTag, maxBytesPerTag)
			}
		}

		check("a preview", func(ctx context.Context) {
			f.Must(node.Images.Forecast(ctx, viewer{state: node.State.State}, previewOf(policy, true)))
		})
		check("a run", func(ctx context.Context) {
			f.Must(node.Images.ApplyRetention(ctx, images.Step{Until: time.Now().Add(-time.Second)}))
		})
	})
}

func TestPreviewsTakeTurnsWithLargeRepositories(t *testing.T) {
	tier.Full(t)

	withRegistry(t, func(ctx context.Context, r registry) {
		pushManyTags(r.Fixture, "shop/large", 51)
		pushManyTags(r.Fixture, "pay/small", 1)

		// A brief forecast skips the repositories without retention rules.
		preview := func(ctx context.Context, repo string) error {
			_, err := r.all.Forecast(ctx, r.viewer, previewOf(fsm.Policy{Pattern: repo, KeepLast: 1}, false))
			return err
		}

		// The other previews begin while the first one is reading its tags.
		calls := 0
		during := watchedContext{ctx, func() {
			if calls++; calls != 1000 {
				return
			}

			if err := preview(ctx, "shop/large"); !errors.Is(err, limits.ErrBusy) {
				r.Errorf("a second preview of the large repository = %v, want it to wait in vain", err)
			}
			if err := preview(ctx, "pay/small"); err != nil {
				r.Errorf("the preview of another team's small repository = %v, want a result", err)
			}
		}}

		if err := preview(during, "shop/large"); err != nil || calls < 1000 {
			r.Errorf("the first preview = %v after %d checks of its context, want a result after over 1,000", err, calls)
		}
		if err := preview(ctx, "shop/large"); err != nil {
			r.Errorf("a preview after the first has ended = %v, want a result", err)
		}
	})
}
