package promises

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// delayDeletions acknowledges the deletions of blobs, but carries them out only when the returned function is called.
func (s *site) delayDeletions() (deliver func()) {
	s.s3.Intercept("DELETE /images/"+blobKeys, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	})

	return func() {
		requests := s.s3.TakeRequests("DELETE /images/" + blobKeys)
		if len(requests) == 0 {
			s.T.Error("the bucket received no DELETE request to delay, want at least one")
		}

		for _, request := range requests {
			s.s3.Delete(strings.TrimPrefix(request, "DELETE /images/"))
		}
	}
}

// delayNotices holds back the notices with which a cluster announces deletions and takeovers in the bucket. The
// returned functions wait for the first notice, and release all of them.
func (s *site) delayNotices() (await, deliver func()) {
	arrived := make(chan struct{})
	delivered := make(chan struct{})
	signal := sync.OnceFunc(func() { close(arrived) })

	s.s3.Intercept("PUT .*/notices/", func(w http.ResponseWriter, r *http.Request) {
		signal()
		<-delivered
		s.s3.Store.ServeHTTP(w, r)
	})
	return func() { <-arrived }, func() { close(delivered) }
}

// Rule 1: a delayed DELETE request can't remove a blob that has been uploaded again since.
func TestLateDeletionSparesTheNextUpload(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		deliver := s.delayDeletions()
		s.deleteAndCollect(img)
		s.awaitDeletions()

		s.Must(s.Nodes[0].Push(img))
		s.moveBlobsToBucket()
		deliver()
		s.pull(img)
	})
}

// Rule 5: a snapshot includes the blobs that haven't been uploaded to the bucket yet.
func TestSnapshotContainsBlobsWithoutAnObject(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, cold harness.Image) {
		s.s3.Intercept("PUT /images/"+blobKeys, fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		waiting := s.push("waiting", 5000)
		s.takeSnapshot()
		s.kill()

		restored := s.restore()
		if restored.Nodes[0].Holds(cold.AnyBlob()) {
			t.Error("the restore copied a blob to the disk although the bucket already stores it")
		}
		restored.pull(cold, waiting)
	})
}

// Rule 5: an object isn't deleted while the newest snapshot still needs it.
func TestDeletionWaitsForASnapshot(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		s.s3.Intercept("PUT .*/snapshots/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.deleteAndCollect(img)
		advanceClock(time.Minute)

		s.restore().pull(img)
	})
}

// Rule 6: before it deletes objects, a cluster writes a notice to the bucket and then lists all notices. If it finds
// one from another cluster, it stops.
func TestTakeoverStopsADeletionThatHasBegun(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, old *site, img harness.Image) {
		restored := old.restore()

		await, deliver := old.delayNotices()
		old.deleteAndCollect(img)
		await()

		restored.resumeBucket()
		deliver()

		old.awaitMode("paused")
		restored.pull(img)
	})
}

// A node restarts from an old copy of its disk, which still lists objects that are being deleted. It must read the
// bucket's deletion notices before it relies on any object, and then pause the bucket (rule 6).
func TestRolledBackDiskPausesTheBucket(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, s *site, img harness.Image) {
		x := s.Nodes[0]
		x.Kill()
		saved := x.SaveDisk()
		x.Start()
		s.WaitReady()

		deliver := s.delayDeletions()
		s.deleteAndCollect(img)
		s.awaitDeletions()

		x.Kill()
		x.RestoreDisk(saved)
		s.s3.Intercept("prefix=pier%2Fnotices", fakes3.Hang)
		x.Start()
		s.WaitReady()
		s.Must(x.PushManifests(img))

		s.s3.Heal()
		s.awaitMode("paused")
		deliver()
		s.evictCachedBlobs()
		s.pull(img)
	})
}

// Rule 7: a restored cluster starts with its bucket paused, and doesn't count the bucket's objects as replicas.
func TestRestoredClusterNeitherChangesNorReliesOnItsPausedBucket(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, old *site, img harness.Image) {
		rehearsal := old.restore()
		fresh := rehearsal.push("fresh", 5000)
		rehearsal.Must(rehearsal.Nodes[0].PushManifests(img))
		call(rehearsal, client.PlanTakeover, client.BucketLocation{})
		rehearsal.evictCachedBlobs()

		old.deleteAndCollect(img)
		old.awaitDeletions()

		rehearsal.pull(img, fresh)
		rehearsal.wantAtMostRequests("^(PUT|POST|DELETE)", 0)
	})
}

// Rule 7: a cluster that takes over a bucket writes its notice first, and then lists the other notices. It doesn't rely
// on any object whose deletion they announce.
func TestBucketTakeoverDetectsAConcurrentDeletion(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, old *site, img harness.Image) {
		restored := old.restore()
		await, deliverNotice := restored.delayNotices()

		var takeover sync.WaitGroup
		takeover.Go(func() {
			found, err := tryAdminCall(restored, client.ResumeBucket, client.BucketLocation{})
			if !slices.Equal(found.Incomplete, []string{"cold:1"}) {
				t.Errorf("ResumeBucket = %+v, %v, want cold:1 as the only incomplete image", found, err)
			}
		})
		await()

		deliverDeletions := old.delayDeletions()
		old.deleteAndCollect(img)
		old.awaitDeletions()
		old.kill()

		deliverNotice()
		takeover.Wait()

		// The restored cluster must copy the layers to new objects before the old cluster's delayed DELETE requests arrive.
		restored.moveBlobsToBucket()
		deliverDeletions()
		restored.pull(img)
	})
}

// The S3 server applies every write but responds to its first attempt with an error, so Pier repeats it. The repeated
// writes must not lose any layer (rules 1 and 2).
func TestRepeatedRequestsLoseNothing(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(_ *testing.T, s *site, img harness.Image) {
		var seen sync.Map
		s.s3.Intercept("^(PUT|DELETE)", func(w http.ResponseWriter, r *http.Request) {
			if _, isRepeated := seen.LoadOrStore(r.Method+r.RequestURI, true); isRepeated {
				s.s3.Store.ServeHTTP(w, r)
				return
			}

			s.s3.Store.ServeHTTP(httptest.NewRecorder(), r)
			fakes3.Refuse(http.StatusInternalServerError, "InternalError")(w, r)
		})

		s.deleteAndCollect(img)
		s.awaitDeletions()

		s.Must(s.Nodes[0].Push(img))
		large := s.push("large", 17*mib)
		s.moveBlobsToBucket()
		s.pull(img, large)
	})
}

// A node stalls between uploading an object and recording it in the state, and meanwhile the object is deleted as an
// orphan. The node must not rely on that object, so the image must remain pullable (rule 2).
func TestStalledUploadIsNotStoredAfterItsDeletion(t *testing.T) {
	tier.Full(t)

	for name, isForgotten := range map[string]bool{"retired": false, "forgotten": true} {
		t.Run(name, func(t *testing.T) {
			withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
				var isDone atomic.Bool
				s.s3.Intercept("GET /images/"+blobKeys, func(w http.ResponseWriter, r *http.Request) {
					s.s3.Store.ServeHTTP(w, r) // The answer stays in a buffer until the handler returns.
					if !isDone.Swap(true) {
						s.deleteAsOrphan(model.ObjectKey(strings.TrimPrefix(r.URL.Path, "/images/pier/")), isForgotten)
					}
				})

				img := s.push("app", 5000)
				s.moveBlobsToBucket()
				if !isDone.Load() {
					t.Fatal("the node never read an uploaded object back, want a read during which the test can delete the object")
				}
				s.pull(img)
			})
		})
	}
}

// deleteAsOrphan immediately deletes an object as an orphan, which would take the leader a week.
func (s *site) deleteAsOrphan(key model.ObjectKey, forget bool) {
	commands := []fsm.Command{fsm.RetireObjects{Objects: []fsm.Object{{Key: key}}}}
	if forget {
		commands = append(commands, fsm.ForgetObjects{Keys: []model.ObjectKey{key}})
	}

	for _, command := range commands {
		if _, err := s.Nodes[0].Log().Propose(s.T.Context(), command); err != nil {
			s.T.Errorf("proposing the deletion of an orphan: %v", err)
		}
	}
	s.s3.Delete("pier/" + string(key))
}
