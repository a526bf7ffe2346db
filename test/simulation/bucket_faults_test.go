package simulation

import (
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/fakes3"
)

// hasIntactObject reports whether the bucket has an undamaged copy of a blob. It reads the S3 store directly.
func (s *simulation) hasIntactObject(d digest.Digest) bool {
	isIntact := func(key string) bool { return d.Algorithm().FromBytes(s.bucket.Get(key)) == d }
	return slices.ContainsFunc(s.bucket.Keys(objectsOf(d)), isIntact)
}

// ruinObject pushes an image, and then deletes or corrupts its layer in the bucket. The nodes' caches still have it.
func (s *simulation) ruinObject() image {
	img := s.mustPush(newImage(s.repo, s.newName("ruined")))
	s.syncBucket()
	s.sleep(noticeTime)

	for _, key := range s.bucket.Keys(objectsOf(layerOf(img))) {
		if s.oneIn(2) {
			s.notef("the bucket loses %s", key)
			s.bucket.Delete(key)
			continue
		}

		s.notef("the bucket damages %s", key)
		content := s.bucket.Get(key)
		content[0] ^= 1
		s.bucket.Put(key, content)
	}
	return img
}

// uploadOverRuinedObject uploads a layer again whose object in the bucket is missing or corrupt. Pier must keep the
// layer on a disk until it has replaced the object.
func uploadOverRuinedObject(s *simulation) bool {
	img := s.ruinObject()
	layer := layerOf(img)

	s.must("upload a layer again", s.anyNode().patient.PushBlob(img.Repo, layer, img.Blobs[layer]))
	s.mustPush(img)
	if s.oneIn(2) {
		s.crash(s.leader())
		s.boot(s.nodes...)
	}

	s.await(healTimeout, "a ruined object isn't replaced", func() bool {
		isHeld := slices.ContainsFunc(s.nodes, func(x *node) bool { return x.Holds(layer) })
		isReplaced := s.hasIntactObject(layer)
		if !isHeld && !isReplaced {
			s.failf("all nodes have released %s, although its object in the bucket is missing or corrupt", layer)
		}
		return isReplaced
	})

	s.heal()
	return true
}

// scrubRuinedObject checks that a scrub detects a missing or corrupt object, and that it is replaced from a cache.
func scrubRuinedObject(s *simulation) bool {
	layer := layerOf(s.ruinObject())

	s.must("start a scrub", errorOf(query(s.leader(), client.StartScrub, client.ScrubRequest{ReadBucket: true})))
	s.await(healTimeout, "a scrub doesn't replace a ruined object", func() bool { return s.hasIntactObject(layer) })
	return true
}

// throttleBucket makes the bucket refuse every third request. Uploads and snapshots must still complete.
func throttleBucket(s *simulation) bool {
	s.notef("the bucket throttles")

	var requests atomic.Int64
	s.bucket.Intercept("", func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1)%3 == 0 {
			fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown")(w, r)
		} else {
			s.bucket.Store.ServeHTTP(w, r)
		}
	})

	layer := layerOf(s.mustPush(newImage(s.repo, s.newName("slow"))))
	s.syncBucket()
	s.await(healTimeout, "a throttled upload never ends", func() bool { return s.hasIntactObject(layer) })

	s.bucket.Heal()
	s.sleep(10 * time.Second)
	return requests.Load() >= 3
}

// backUpWithBucket takes a full backup. A cluster that is restored from it has no bucket, and starts a new one.
func backUpWithBucket(s *simulation) bool {
	isDone := backUpAndRestore(s)

	if record, _ := s.leader().State().Bucket(); record.Mode == "" {
		s.bucket.Delete("pier/")
		s.setBucket()
	}
	return isDone
}

// recoverWithBucket recovers from the loss of a majority while the layers may exist only in the bucket.
func recoverWithBucket(s *simulation) bool {
	s.syncBucket()
	return recoverFromLostMajority(s)
}

func (s *simulation) setBucket() {
	location := client.BucketLocation{URL: bucketURL}
	mustCall(s, client.SetBucket, client.BucketRequest{BucketLocation: location, InClear: true})
}

// resumeBucket takes over the bucket of a restored or recovered cluster, if it has one.
func (s *simulation) resumeBucket(founder *node) {
	s.require(retryTimeout, "the restored cluster can't take over its bucket", func() error {
		if bucket, err := query(founder, client.GetBucket, client.BucketQuery{}); bucket.Mode != "paused" {
			return err
		}
		return call(s, founder, client.ResumeBucket, client.BucketLocation{})
	})
}
