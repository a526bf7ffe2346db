package promises

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestDisputedNodeNeitherDeletesNorTakesSnapshots(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 2, func(_ *testing.T, s *site, img harness.Image) {
		call(s, client.AddWebhook, client.WebhookRequest{
			Name: "hook", URL: new("http://127.0.0.1:903"), Registry: new("registry.lan"),
		})

		// Delete an image while the bucket refuses deletion notices, so that its objects are still waiting to be deleted when
		// the leader's state is made to diverge below.
		s.s3.Intercept("PUT .*/notices/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.deleteAndCollect(img)

		s.Quiesce()
		leader := s.Leader()
		s.Must(leader.State().PauseWebhooks())
		s.Within(5*time.Minute, "the leader notices that the states differ", func() bool {
			return leader.State().Dispute() != nil
		})

		s.s3.Heal()
		s.s3.TakeRequests("")

		advanceClock(2 * time.Minute)
		call(s, client.SyncBucket, client.None{})
		advanceClock(time.Minute)
		s.wantAtMostRequests("^(PUT|POST|DELETE)", 0)

		// The nodes' states differ only in whether the webhook is paused. Removing the webhook makes them equal, so snapshots
		// and deletions must resume.
		call(s, client.RemoveWebhook, client.WebhookName{Name: "hook"})
		s.takeSnapshot()
		s.awaitDeletions()
	})
}

func TestIncompleteSnapshotSparesThePreviousOne(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		before := s.s3.Keys("pier/snapshots/points/")

		s.s3.Intercept("PUT /images/"+blobKeys, fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		img := s.push("lost", 5000)
		s.kill()
		s.Must(os.Remove(s.Nodes[0].BlobPath(img.AnyBlob())))
		s.Nodes[0].Start()
		s.WaitReady()

		s.takeSnapshot()
		s.wantFinding("missing from the newest snapshot: 1")
		if after := s.s3.Keys("pier/snapshots/points/"); !slices.Contains(after, before[0]) {
			t.Errorf("the snapshot files %q became %q, want the last complete snapshot kept", before, after)
		}

		s.s3.Heal()
		s.Must(s.Nodes[0].Push(img))
		s.await("a complete snapshot follows", func(b client.Bucket) bool { return b.SnapshotLacks == 0 })
	})
}

func TestDeadNodeCannotBeRemovedWhileTheBucketIsPaused(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 4, func(_ *testing.T, s *site, img harness.Image) {
		dead := s.Nodes[3]
		dead.Kill()
		advanceClock(time.Minute)

		call(s, client.PauseBucket, client.None{})
		_, err := tryAdminCall(s, client.RemoveNode, client.RemoveRequest{Node: dead.Name})
		s.wantText(err, "pier storage bucket resume")

		s.resumeBucket()
		s.takeSnapshot()
		call(s, client.RemoveNode, client.RemoveRequest{Node: dead.Name})
		s.Must(s.Nodes[0].PullPatiently(img))
	})
}

func TestCacheNodeCachesInsteadOfRedirecting(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 4, func(_ *testing.T, s *site, _ harness.Image) {
		cache := s.Nodes[3]
		cache.Stop()
		cache.Flags = "--capacity=0 --voter=false"
		cache.Start()
		s.WaitReady()

		img := s.push("app", 2*mib)
		call(s, client.SetBucket, client.BucketRequest{Redirect: "on"})
		s.moveBlobsToBucket()
		s.Must(cache.Pull(img))

		s.s3.Intercept("", fakes3.Hang)
		s.Must(cache.Pull(img))
	})
}

func TestMirroredImageOutlivesItsUpstreamInTheBucket(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(_ *testing.T, s *site, _ harness.Image) {
		var hub upstream.Registry
		img := harness.NewImage("hub/app", "1", 5000)
		hub.Put("app", img.Tag, img.Manifest, img.Blobs)

		listener, err := s.Net.Of("hub").Listen("127.0.0.1:902")
		s.Must(err)
		server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: &hub}}
		server.Start()

		source := client.UpstreamSettings{"url": server.URL, "as": "hub"}
		call(s, client.AddUpstream, client.UpstreamRequest{Name: "hub.example", Settings: source})
		s.wantFinding("grow without limit")

		s.pull(img)
		server.Close()

		s.moveBlobsToBucket()
		s.Must(s.Nodes[1].PullDigests(img))
	})
}

func TestRestoreKeepsAllPushesFromBeforeTheLastSync(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		acknowledged := make(chan harness.Image, 1000)

		var pusher sync.WaitGroup
		pusher.Go(func() {
			defer close(acknowledged)

			for i := range cap(acknowledged) {
				img := harness.NewImage("app", fmt.Sprint(i), 5000)
				if s.Nodes[0].Push(img) != nil {
					return
				}

				acknowledged <- img
				advanceClock(150 * time.Millisecond)
			}
		})

		advanceClock(2 * time.Second)
		promised := len(acknowledged)
		s.takeSnapshot()
		advanceClock(time.Second)
		s.kill()
		pusher.Wait()

		restored := s.restore()
		var kept, lost int
		for img := range acknowledged {
			_, _, err := restored.Nodes[0].Want(http.StatusNotFound, "HEAD", "/v2/app/manifests/"+img.Tag, nil)
			if err == nil && kept >= promised {
				lost++
				continue
			}

			restored.pull(img)
			kept++
		}

		if promised == 0 || kept == promised || lost == 0 {
			t.Errorf("%d pushes preceded the sync, %d were restored and %d lost; "+
				"want pushes before, during and after the snapshot", promised, kept, lost)
		}
	})
}

func TestSettingABucketAlsoChecksNodesThatSeemDead(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := newSite(t, 3, fakes3.New(t))
		s.Net.Freeze(s.Nodes[2].Name)
		advanceClock(time.Minute)

		_, err := tryAdminCall(s, client.SetBucket, settings)
		s.wantText(err, "n3 doesn't answer")

		time.AfterFunc(time.Second, s.Net.Heal)
		call(s, client.SetBucket, settings)
	})
}
