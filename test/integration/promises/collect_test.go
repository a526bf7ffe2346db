package promises

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// Images are pushed and deleted while the leader is killed and cut off. No push fails, and in the end the disks hold
// exactly the blobs of the tagged images.
func TestGarbageCollectionDuringPushesKeepsOnlyTaggedImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWith(t, 3, harness.Options{Configure: harness.Calm, Hour: harness.ShortHour})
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
						t.Errorf("push %d of client %d failed: %v", n, i, err)
						return
					}
					if last[i] = append(last[i], img); len(last[i]) > 3 {
						last[i] = last[i][1:]
					}
					// Delete an older tag. Errors are ignored, because the retention policy deletes the tag anyway.
					_, _, _ = x.Do("DELETE", fmt.Sprintf("/v2/%s/manifests/t%d", repo, n-5), nil)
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
			c.Eventually("garbage collection makes progress", func() bool {
				harness.SkipHour(c)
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
		harness.PassTwoDays(c)
		harness.HoldsExactly(c, kept...)
	})
}

// A node that was down while images were deleted removes their files when it returns. Blobs that were mounted into
// another repository stay, although their original repository is gone.
func TestReturningNodeCollectsTheGarbageThatItMissed(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, harness.Calm)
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
			oci.TypeOCIManifest)
		c.Must(err)

		gone := harness.NewImage("old/app", "2", 5000)
		c.Must(here.PushPatiently(gone))
		c.Must(client.DeleteRepository.Run(t.Context(), here.Control(), client.RepositoryName{Repository: "old/app"}))
		_, err = client.Collect.Do(t.Context(), here.Control(), client.CollectRequest{})
		c.Must(err)

		x.Start()
		c.WaitReady()
		time.Sleep(time.Hour) // nodes look for files to remove once an hour
		harness.HoldsExactly(c, mounted, kept)
	})
}

// A deleted image can be restored. Deleting it again and collecting garbage frees the disk space immediately.
func TestDeletionFreesTheDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		control := c.Nodes[1].Control()
		kept, deleted := harness.NewImage("team/app", "1", 10_000), harness.NewImage("team/app", "2", 20_000)
		c.Must(c.Nodes[0].Push(kept))
		c.Must(c.Nodes[0].Push(deleted))
		harness.HoldsExactly(c, kept, deleted)

		in := client.DeleteRequest{Repository: "team/app", Digest: deleted.Digest.String()}
		c.Must(client.DeleteImages.Run(t.Context(), control, in))
		if err := c.Nodes[2].Pull(deleted); err == nil {
			t.Error("pulling the deleted image succeeded, want an error")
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
			t.Errorf("garbage collection = %+v, want %d bytes freed and no node pending", done, size)
		}
		harness.HoldsExactly(c, kept)

		in.Digest = kept.Digest.String()
		c.Must(client.DeleteImages.Run(t.Context(), control, in))
		_, err = client.Collect.Do(t.Context(), control, client.CollectRequest{Repository: "team/app"})
		c.Must(err)
		harness.HoldsExactly(c)
	})
}
