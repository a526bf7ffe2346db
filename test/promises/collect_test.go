package promises

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// calm makes an idle cluster cheaper, for tests in which hours pass.
func calm(_ *harness.Node, cfg *config.Config) { cfg.RaftTimeout = 10 * time.Second }

// skipHour begins the next hour of leases at once, as the leader does after an hour. Then it lets the other nodes
// remove files, as they do once an hour. It is for tests that need days of leases. Without a leader it does nothing.
func skipHour(c *harness.Cluster) {
	c.T.Helper()

	x := c.Nodes[rand.IntN(len(c.Nodes))]
	hour, err := x.State().Hour()
	c.Must(err)
	sweep, err := fsm.Encode(fsm.CommandID{}, fsm.Sweep{Hour: hour + 1})
	c.Must(err)

	ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
	defer cancel()
	if _, _, err = x.Cluster().Propose(ctx, sweep); err != nil {
		return
	}

	for _, y := range c.Others(x) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+y.ID()+"/collect", nil)
		c.Must(err)
		if resp, err := x.Cluster().Transport().RoundTrip(r); err == nil {
			_ = resp.Body.Close()
		}
	}
}

// passTwoDays waits until the leader has applied the policies, which it does when it begins an hour. Then it skips
// hours until all leases have ended.
func passTwoDays(c *harness.Cluster) {
	c.T.Helper()
	time.Sleep(time.Hour + 2*time.Minute)
	for range 47 {
		skipHour(c)
	}
}

// holdsExactly waits until each node's disk has the blobs of the images and no other ones.
func holdsExactly(c *harness.Cluster, images ...harness.Image) {
	c.T.Helper()
	want := map[digest.Digest]bool{}
	for _, img := range images {
		for d := range img.Blobs {
			want[d] = true
		}
	}
	for _, x := range c.Nodes {
		var have map[digest.Digest]bool
		c.Eventually(x.Name+" holds exactly what tags lead to", func() bool {
			have = x.Files()
			return maps.Equal(have, want)
		})
	}
	c.Whole(images...)
}

// Images are replaced and deleted while their layers are mounted elsewhere, nodes are killed and the leader is cut off.
// No push fails, and in the end the disks hold exactly what tags lead to.
func TestCollectionUnderPushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, calm)
		control := c.Nodes[0].Control()
		c.Must(client.SetPolicy.Run(t.Context(), control, client.Policy{Pattern: "**", Undo: "1h", KeepLast: 3}))

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		const clients = 3
		var pushing sync.WaitGroup
		var last [clients][]harness.Image
		for i := range clients {
			pushing.Go(func() {
				repo := fmt.Sprint("ci/app", i)
				for n := 0; ctx.Err() == nil; n++ {
					img := harness.NewImage(repo, fmt.Sprint("t", n), 1000)
					x := c.Nodes[(i+n)%3]
					if err := x.PushPatiently(img); err != nil {
						t.Errorf("push %d of client %d: %v", n, i, err)
						return
					}
					if last[i] = append(last[i], img); len(last[i]) > 3 {
						last[i] = last[i][1:]
					}
					_, _, _ = x.Do("DELETE", fmt.Sprintf("/v2/%s/manifests/t%d", repo, n-5), nil) // the policy deletes the rest
					time.Sleep(rand.N(100 * time.Millisecond))
				}
			})
		}
		faults := []func(x *harness.Node){
			func(x *harness.Node) { x.Kill(); x.Start(); c.WaitReady() },
			func(x *harness.Node) {
				for _, y := range c.Others(x) {
					c.Net.Cut(x.Name, y.Name)
				}
				c.Eventually("the others have a leader", func() bool {
					for _, y := range c.Others(x) {
						if y.Cluster().Role() == "leader" {
							return true
						}
					}
					return false
				})
				c.Net.Heal()
			},
		}
		for _, fault := range faults {
			before, err := c.Nodes[0].State().GCStats()
			c.Must(err)
			fault(c.Leader())
			c.Eventually("more is removed", func() bool {
				skipHour(c)
				now, err := c.Leader().State().GCStats()
				return err == nil && now.TotalRemoved > before.TotalRemoved+20
			})
		}
		stop()
		pushing.Wait()
		var kept []harness.Image
		for _, images := range last {
			kept = append(kept, images...)
		}
		passTwoDays(c)
		holdsExactly(c, kept...)
	})
}

// A node that was away while images were removed removes their files too when it is back. What was mounted elsewhere
// stays, though its first repository is gone.
func TestCollectionAfterAnAbsence(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, calm)
		x := c.Follower()
		here := c.Others(x)[0]
		old, kept := harness.NewImage("old/app", "1", 20_000, 1000), harness.NewImage("new/app", "1", 3000)
		c.Must(here.Push(old))
		c.Must(here.Push(kept))
		c.Whole(old, kept)

		x.Stop()
		mounted := old
		mounted.Repo = "new/copy"
		for d := range old.Blobs {
			_, _, err := here.Want(http.StatusCreated, "POST",
				fmt.Sprintf("/v2/new/copy/blobs/uploads/?from=old/app&mount=%s", d), nil)
			c.Must(err)
		}

		_, _, err := here.Want(http.StatusCreated, "PUT", "/v2/new/copy/manifests/1", old.Manifest, "Content-Type",
			fsm.TypeOCIManifest)
		c.Must(err)

		gone := harness.NewImage("old/app", "2", 5000)
		c.Must(here.PushPatiently(gone))
		c.Must(client.DeleteRepository.Run(t.Context(), here.Control(), client.RepositoryRequest{Repository: "old/app"}))
		_, err = client.Collect.Do(t.Context(), here.Control(), client.CollectRequest{})
		c.Must(err)

		x.Start()
		c.WaitReady()
		time.Sleep(time.Hour) // nodes look for files to remove once an hour
		holdsExactly(c, mounted, kept)
	})
}

// A deletion is undone, then made for good, which frees the disks at once.
func TestDeletionFreesTheDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		control := c.Nodes[1].Control()
		kept, deleted := harness.NewImage("team/app", "1", 10_000), harness.NewImage("team/app", "2", 20_000)
		c.Must(c.Nodes[0].Push(kept))
		c.Must(c.Nodes[0].Push(deleted))
		holdsExactly(c, kept, deleted)

		in := client.DeleteRequest{Repository: "team/app", Digest: deleted.Digest.String()}
		c.Must(client.DeleteImages.Run(t.Context(), control, in))
		if err := c.Nodes[2].Pull(deleted); err == nil {
			t.Error("a deleted image can be pulled")
		}

		c.Must(client.SetTags.Run(t.Context(), control, client.SetTagsRequest{
			Repository: "team/app", Digest: deleted.Digest.String(), Tags: []string{"2"},
		}))
		c.Whole(kept, deleted)

		c.Must(client.DeleteImages.Run(t.Context(), control, in))
		done, err := client.Collect.Do(t.Context(), control, client.CollectRequest{})
		c.Must(err)

		size := int64(0)
		for _, data := range deleted.Blobs {
			size += int64(len(data))
		}
		if done.Freed != size || len(done.Waiting) > 0 {
			t.Errorf("%+v, not %d bytes on each node", done, size)
		}
		holdsExactly(c, kept)

		in.Digest = kept.Digest.String()
		c.Must(client.DeleteImages.Run(t.Context(), control, in))
		_, err = client.Collect.Do(t.Context(), control, client.CollectRequest{Repository: "team/app"})
		c.Must(err)
		holdsExactly(c)
	})
}
