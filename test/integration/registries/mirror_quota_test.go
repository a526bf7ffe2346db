package registries

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestFullQuotaEvictsCachedImages(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		s.setPolicy(client.Policy{Pattern: "**", Quota: 500_000})
		cached := s.cacheImages(8, 100_000)
		if s.hasWholeImage(cached[0]) || !s.hasWholeImage(cached[7]) {
			t.Error("the wrong images are cached after the quota filled up, want the oldest evicted and the newest kept")
		}

		// Plant a blob file that the state doesn't list. Only a walk of all files would delete it, so its survival shows that
		// the next eviction does no such walk.
		time.Sleep(15 * time.Second)
		stray := s.Nodes[0].BlobPath(digest.FromString("stray"))
		s.Must(os.MkdirAll(filepath.Dir(stray), 0o700))
		s.Must(os.WriteFile(stray, []byte("stray"), 0o600))

		s.Must(s.Nodes[1].Push(harness.NewImage("team/app", "1", 400_000)))
		time.Sleep(30 * time.Second)

		if _, err := os.Stat(stray); err != nil {
			t.Errorf("the planted file is gone (%v), want it kept because a later eviction must not walk all files", err)
		}

		for _, img := range cached {
			if slices.ContainsFunc(s.Nodes, func(x *harness.Node) bool { return x.Holds(largestLayer(img)) }) {
				t.Errorf("%s is still on a disk, although a push has taken its space", img.Repo)
			}
		}
	})
}

func TestUnevictableMirroredContentDoesNotBlockPushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		node := s.Nodes[0]
		junk := s.publish("junk", "1", 450_000)
		s.Must(node.Pull(junk))
		s.hub.Delete("junk", junk.Digest.String())
		s.setPolicy(client.Policy{Pattern: "**", Quota: 500_000})

		wantQuotaError := func(action string, err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), "quota") {
				t.Errorf("%s: got %v, want an error about the quota", action, err)
			}
		}

		s.Must(node.Push(harness.NewImage("team/app", "1", 400_000)))
		wantQuotaError("a push above the quota", node.Push(harness.NewImage("team/app", "2", 200_000)))
		wantQuotaError("a pull of a new image", node.Pull(s.publish("junk", "2", 1000)))
		if full := node.Mirror().FullQuotas(time.Minute); !slices.Equal(full, []string{"**"}) {
			t.Errorf("the full quotas are %q, want only **", full)
		}

		// Content counts against the quota for pushes as soon as it stops being mirrored.
		_, err := node.Images().Repositories.Rename(t.Context(), admin(), "hub/junk", "team/junk")
		wantQuotaError("a rename", err)

		s.Must(node.Mirror().Remove(t.Context(), admin(), hubName, false))
		wantQuotaError("a push without the upstream", node.Push(harness.NewImage("team/app", "3", 1000)))
	})
}

func TestRunningDownloadsCountAgainstTheQuota(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.setPolicy(client.Policy{Pattern: "hub/**", Quota: 700_000})
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, respond http.Handler) {
			time.Sleep(2 * time.Second)
			respond.ServeHTTP(w, r)
		}, "GET", "/blobs/"))

		var pulls sync.WaitGroup
		for i := range 10 {
			img := s.publish("junk", fmt.Sprint(i), 300_000)
			pulls.Go(func() { _, _, _ = s.Nodes[0].Do(http.MethodGet, blobPath(img, largestLayer(img)), nil) })
		}
		pulls.Wait()

		if n := s.hub.Count("GET", "/blobs/"); n != 2 {
			t.Errorf("the upstream got %d blob downloads, want only the 2 that fit in the quota", n)
		}
	})
}
