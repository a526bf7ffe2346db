package promises

import (
	"bytes"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestMovingLayersToAndFromTheBucketSurvivesRestarts(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, first harness.Image) {
		restart := func() {
			s.kill()
			s.s3.Heal()
			for _, x := range s.Nodes {
				x.Start()
			}
			s.WaitReady()
		}

		s.s3.Intercept("partNumber=2", fakes3.Hang)
		second := s.push("large", 17*mib, 0)
		advanceClock(3 * time.Second)
		restart()

		s.moveBlobsToBucket()
		if status := call(s, client.GetStatus, client.None{}); !status.Healthy {
			t.Errorf("status with all layers only in the bucket = %+v, want healthy", status)
		}
		s.pull(first, second)
		s.moveBlobsToBucket()

		s.s3.Intercept("GET .*/blobs/", fakes3.Hang)
		call(s, client.RemoveBucket, client.None{})
		advanceClock(time.Minute)
		s.awaitMode("leaving")
		restart()

		s.awaitMode("")
		s.s3.Delete("pier/")
		s.evictCachedBlobs()
		s.Whole(first, second)
	})
}

func TestBucketLetsTheRegistryStoreMoreThanItsDisksHold(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, first harness.Image) {
		for _, x := range s.Nodes {
			x.Disk.Resize(32 * mib)
			x.Disk.Fill(32 * mib)
		}

		images := []harness.Image{first}
		for i := range 25 {
			images = append(images, s.push(fmt.Sprint("app", i), 4*mib))
		}
		s.pull(images...)

		_, err := tryAdminCall(s, client.RemoveBucket, client.None{})
		s.wantText(err, "disks")

		for _, img := range images {
			s.deleteAndCollect(img)
		}
		s.awaitDeletions()
		if keys := s.s3.Keys(blobKeys); len(keys) > 0 {
			t.Errorf("objects after deleting all images = %q, want none", keys)
		}
	})
}

func TestOperationsStayWithinTheirS3RequestBudgets(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		s.s3.TakeRequests("")
		img := s.push("app", mib, mib, mib, mib, mib)
		s.await("the blobs are uploaded", func(b client.Bucket) bool { return b.Waiting.Count == 0 })
		s.wantAtMostRequests("", 12)

		s.takeSnapshot()
		s.wantAtMostRequests("", 30)

		s.moveBlobsToBucket()
		s.s3.TakeRequests("")
		s.pull(img)
		s.wantAtMostRequests("GET", 6)

		s.pull(img)
		s.wantAtMostRequests("", 0)

		s.moveBlobsToBucket()
		s.kill()
		s.Nodes[0].Start()
		s.WaitReady()
		call(s, client.GetStatus, client.None{})
		advanceClock(time.Minute)
		s.wantAtMostRequests("blobs[/%]sha256", 0)
	})
}

func TestClientsShareOneDownload(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, _ harness.Image) {
		path, want := largestBlob(s.push("app", 5*mib))
		s.moveBlobsToBucket()
		s.s3.TakeRequests("")

		var clients sync.WaitGroup
		for i := range 50 {
			clients.Go(func() {
				if got, _, err := s.Nodes[i%3].Want(http.StatusOK, "GET", path, nil); !bytes.Equal(got, want) {
					t.Errorf("concurrent GET of a layer = %d bytes, %v, want the %d pushed bytes", len(got), err, len(want))
				}
			})
		}

		clients.Wait()
		s.wantAtMostRequests("/blobs/", 2) // The layer is read in two pieces, with one request each.
	})
}

func TestRangeDoesNotWaitForTheWholeLayer(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, _ harness.Image) {
		path, want := largestBlob(s.push("app", 9*mib))
		s.moveBlobsToBucket()

		s.s3.Intercept("GET .*/blobs/", func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Range") == fmt.Sprintf("bytes=%d-%d", 4*mib, 8*mib-1) {
				s.s3.Store.ServeHTTP(w, r)
			} else {
				fakes3.Hang(w, r)
			}
		})

		for _, x := range s.Nodes {
			got, _, err := x.Want(http.StatusPartialContent, "GET", path, nil, "Range", "bytes=5000000-5000009")
			if !bytes.Equal(got, want[5000000:5000010]) {
				t.Errorf("range request to %s = %x, %v, want %x", x.Name, got, err, want[5000000:5000010])
			}
		}
	})
}

func TestOnlyLargeDownloadsAreRedirectedToTheBucket(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, small harness.Image) {
		large := s.push("app", 2*mib)
		call(s, client.SetBucket, client.BucketRequest{URL: bucketURL, Redirect: "on"})
		s.moveBlobsToBucket()

		isRedirected := func(method string, img harness.Image, header ...string) bool {
			path, _ := largestBlob(img)
			response, _, err := s.Nodes[0].Do(method, path, nil, header...)
			s.Must(err)
			return response.StatusCode == http.StatusTemporaryRedirect || response.Request.URL.Host == fakes3.Address
		}

		if !isRedirected("GET", large) {
			t.Error("GET of a large layer wasn't redirected, want a redirect to the bucket")
		}
		if isRedirected("GET", small) || isRedirected("HEAD", large) || isRedirected("GET", large, "Range", "bytes=0-1,5-6") {
			t.Error("a GET of a small layer, a HEAD or a multi-range GET was redirected, want the node to serve all three")
		}

		call(s, client.PauseBucket, client.None{})
		if isRedirected("GET", large) {
			t.Error("GET of a large layer was redirected although the bucket is paused, want no redirect")
		}
	})
}

func TestFullBackupNeedsNoBucket(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		target := t.TempDir()

		s.s3.Intercept("GET .*/blobs/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		if _, err := s.openBackupTarget(target).Run(t.Context(), s.Nodes[0].Control(), noProgress); err == nil {
			t.Error("the backup succeeded although the bucket denies reads, want an error")
		}

		s.s3.Heal()
		_, err := s.openBackupTarget(target).Run(t.Context(), s.Nodes[0].Control(), noProgress)
		s.Must(err)

		s.s3.Delete("pier/")
		s.wantFinding("emptied or replaced")

		restored := s.restoreFrom(target)
		restored.awaitMode("")
		restored.pull(img)
	})
}

func TestSingleNodeTakesASnapshotWhenItStops(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, first harness.Image) {
		last := s.push("last", 5000)
		s.Nodes[0].Stop()

		s.restore().pull(first, last)
	})
}

func TestClusterResumesFromABucketCopyAtAnotherProvider(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, img harness.Image) {
		other := fakes3.New(t).Serve(s.Net, "127.0.0.1:901")
		location := client.BucketLocation{URL: "s3://images/new/pier", Endpoint: "http://127.0.0.1:901"}
		call(s, client.PauseBucket, client.None{})

		_, err := tryAdminCall(s, client.ResumeBucket, location)
		s.wantText(err, "isn't a copy")

		for _, key := range s.s3.Keys("pier/") {
			other.Put("new/"+key, s.s3.Get(key))
		}
		call(s, client.ResumeBucket, location)

		s.s3.Delete("pier/")
		s.pull(img)
		s.takeSnapshot()

		records := call(s, client.ReadAudit, client.AuditRequest{Only: "changes"})
		for _, path := range []string{client.SetBucket.Path, client.PauseBucket.Path, client.ResumeBucket.Path} {
			s.wantText(records, path)
		}
	})
}
