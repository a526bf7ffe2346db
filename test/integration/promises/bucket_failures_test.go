package promises

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestOutageLosesNothing(t *testing.T) {
	faults := map[string]http.HandlerFunc{
		"hanging":      fakes3.Hang,
		"credentials":  fakes3.Refuse(http.StatusForbidden, "InvalidAccessKeyId"),
		"no objects":   fakes3.Refuse(http.StatusNotFound, "NoSuchKey"),
		"proxy's 404":  http.NotFound,
		"proxy's page": fakes3.MaintenancePage,
	}

	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			if name != "credentials" {
				tier.Full(t)
			}

			withColdImage(t, 3, func(_ *testing.T, s *site, cold harness.Image) { s.surviveOutage(cold, fault) })
		})
	}
}

// surviveOutage makes all S3 requests fail, and checks the cluster during and after the outage.
func (s *site) surviveOutage(cold harness.Image, fault http.HandlerFunc) {
	cached := s.push("cached", 5000)
	s.takeSnapshot()

	s.s3.Intercept("", fault)
	fresh := s.push("fresh", 5000)
	s.pull(cached, fresh)

	path, _ := largestBlob(cold)
	_, _, err := s.Nodes[0].Want(http.StatusServiceUnavailable, "GET", path, nil)
	s.Must(err)

	s.wantFinding("can't use the bucket")
	s.evictCachedBlobs()
	if status := call(s, client.GetStatus, client.None{}); status.Healthy || !status.LacksLayers || !status.TakesPushes {
		s.T.Errorf("status during the outage = %+v, want unhealthy and lacking layers, but accepting pushes", status)
	}
	if call(s, client.CheckStop, client.StopRequest{Nodes: s.Nodes[2].Name}).OK {
		s.T.Error("CheckStop approved stopping a node during the S3 outage, want a refusal to protect its cached layers")
	}

	s.Nodes[0].Kill()
	s.Nodes[0].Wipe()
	s.Nodes[0].Start()
	s.WaitReady()
	s.pull(fresh)

	s.s3.Heal()
	s.await("the bucket reports no faults", func(b client.Bucket) bool { return len(b.Faults) == 0 })
	s.moveBlobsToBucket()
	s.pull(cold, cached, fresh)
}

func TestPushRepairsLostAndDamagedObjects(t *testing.T) {
	tier.Full(t)

	harms := map[string]func(s *site, key string){
		"lost":      func(s *site, key string) { s.s3.Delete(key) },
		"truncated": func(s *site, key string) { s.s3.Put(key, s.s3.Get(key)[:1]) },
		"changed":   func(s *site, key string) { s.s3.Put(key, make([]byte, len(s.s3.Get(key)))) },
	}

	for name, harm := range harms {
		t.Run(name, func(t *testing.T) {
			withColdImage(t, 3, func(t *testing.T, s *site, img harness.Image) {
				path, content := largestBlob(img)
				harm(s, s.s3.Keys(blobKeys + "sha256/" + digest.FromBytes(content).Encoded())[0])

				if _, _, err := s.Nodes[0].Want(http.StatusOK, "GET", path, nil); err == nil {
					t.Error("a layer was served although its object is lost or damaged")
				}
				s.await("the object is suspect", func(b client.Bucket) bool { return b.Suspect.Count == 1 })
				s.wantFinding("missing or damaged: 1")

				_, _, err := s.Nodes[0].Want(http.StatusNotFound, "HEAD", path, nil)
				s.Must(err)

				s.Must(s.Nodes[0].Push(img))
				s.moveBlobsToBucket()
				s.pull(img)
			})
		})
	}
}

func TestFullBucketDeletesNothing(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, old harness.Image) {
		s.s3.Intercept("^(PUT|POST)", fakes3.Refuse(http.StatusForbidden, "QuotaExceeded"))
		fresh := s.push("fresh", 5000)
		s.deleteAndCollect(old)

		s.evictCachedBlobs()
		s.wantFinding("raise its quota")
		s.wantAtMostRequests("DELETE /images/pier/blobs/", 0)
		s.pull(fresh)

		s.s3.Heal()
		s.awaitDeletions()
	})
}

func TestRefusedBucketChangesNothing(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, owner *site, _ harness.Image) {
		s := newSite(t, 1, owner.s3.Store)
		s.s3.Put("photos/cat.jpg", []byte("cat"))
		s.s3.Intercept("PUT /images/readonly", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		before := s.s3.Keys("")

		for want, location := range map[string]client.BucketLocation{
			"pier backup restore s3://images/pier/snapshots": {URL: bucketURL},
			"cat.jpg":         {URL: "s3://images/photos"},
			"write an object": {URL: "s3://images/readonly"},
			"does not exist":  {URL: "s3://missing/pier"},
			"refused":         {URL: bucketURL, Endpoint: "http://127.0.0.1:1"},
		} {
			_, err := tryAdminCall(s, client.SetBucket, client.BucketRequest{BucketLocation: location, InClear: true})
			s.wantText(err, want)
		}

		empty := client.BucketLocation{URL: "s3://images/new"}
		_, err := tryAdminCall(s, client.SetBucket, client.BucketRequest{BucketLocation: empty})
		s.wantText(err, "--encrypt-to")

		if after := s.s3.Keys(""); !slices.Equal(before, after) || s.bucket().Mode != "" {
			t.Errorf("after refused requests, the keys %q became %q and the bucket is %+v; want the same keys and no bucket",
				before, after, s.bucket())
		}
	})
}

func TestDoctorWarnsOfVersioningAndLifecycleRules(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("versioning", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
		})
		s.wantFinding("has versioning")

		s.s3.Intercept("lifecycle", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, "<LifecycleConfiguration><Rule><Status>Enabled</Status>",
				"<Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>")
		})
		s.wantFinding("lifecycle rule")
	})
}

func TestFailingDeletionsDoNotFloodTheBucketWithNotices(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("DELETE /images/"+blobKeys, fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.s3.TakeRequests("")
		s.deleteAndCollect(img)

		advanceClock(5 * time.Minute)
		s.wantAtMostRequests("PUT .*/notices/", 6)
		s.wantFinding("delete objects")
	})
}

func TestStatusCheckDoesNotMarkASlowBucketAsFailed(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("prefix=pier%2Fnotices", func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(7 * time.Second):
				s.s3.Store.ServeHTTP(w, r)
			case <-r.Context().Done():
			}
		})

		call(s, client.GetBucket, client.BucketQuery{Check: true})
		s.pull(img)
	})
}

func TestMistakenTakeoverKeepsTheNewerSnapshot(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		outdated := s.restore()
		s.push("newer", 5000)
		s.takeSnapshot()
		s.kill()
		before := s.s3.Keys("pier/snapshots/points/")

		outdated.resumeBucket()
		outdated.takeSnapshot()
		outdated.deleteAndCollect(img)
		outdated.awaitDeletions()

		if after := s.s3.Keys("pier/snapshots/points/"); len(after) != 2*len(before) || after[0] != before[0] {
			t.Errorf("the snapshot files %q became %q, want them kept beside one new snapshot", before, after)
		}
	})
}

func TestRemovingTheBucketRefetchesDamagedCachedLayers(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		img := s.push("app", 5*mib)
		s.takeSnapshot()
		advanceClock(time.Minute)

		_, content := largestBlob(img)
		s.Must(os.WriteFile(s.Nodes[0].BlobPath(digest.FromBytes(content)), make([]byte, len(content)), 0o600))

		call(s, client.RemoveBucket, client.None{})
		s.awaitMode("")
		s.pull(img)
	})
}

func TestDailyListingFindsLossesAndOnlyPiersOrphans(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		orphan := "pier/" + string(model.NewObjectKey(img.AnyBlob()))
		foreign := []string{blobKeys + "notes.txt", orphan + ".bak", "pier2/" + strings.TrimPrefix(orphan, "pier/")}

		s.s3.Delete(s.s3.Keys(blobKeys)[0])
		for _, key := range append(foreign, orphan) {
			s.s3.Put(key, []byte("content"))
		}

		s.kill()
		advanceClock(25 * time.Hour)
		s.Nodes[0].Start()
		s.WaitReady()
		for range 25 {
			harness.SkipHour(s.Cluster)
		}
		s.await("the listing ends", func(b client.Bucket) bool { return b.Suspect.Count == 1 && b.Retired.Count == 1 })

		s.deleteAndCollect(img)
		s.awaitDeletions()
		if left := append(s.s3.Keys(blobKeys), s.s3.Keys("pier2/")...); !slices.Equal(left, foreign) {
			t.Errorf("keys after the cleanup = %q, want only those that aren't Pier's: %q", left, foreign)
		}
	})
}
