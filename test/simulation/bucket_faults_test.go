package simulation

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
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

	s.scrubBucket(true)
	s.await(healTimeout, "a scrub doesn't replace a ruined object", func() bool { return s.hasIntactObject(layer) })
	return true
}

// scrubBucket starts a scrub, which also reads the objects if reads is set.
func (s *simulation) scrubBucket(reads bool) {
	s.must("start a scrub", errorOf(query(s.leader(), client.StartScrub, client.ScrubRequest{ReadBucket: reads})))
}

// answerLikeProxy lets a proxy whose backend is down answer either all requests, or only the reads of objects. Pier
// must take neither for a loss.
func answerLikeProxy(s *simulation) bool {
	s.mustPush(newImage(s.repo, s.newName("proxied")))
	s.syncBucket()

	const lossMessage = "an object in the bucket is missing or damaged"
	leader := s.leader()
	losses := leader.Logged(lossMessage)

	pattern := pick(s, []string{"", "GET /images/" + blobKeys})
	proxy := pick(s, []http.HandlerFunc{http.NotFound, fakes3.MaintenancePage})
	s.notef("a proxy answers the requests to the bucket that match %q", pattern)

	var answered atomic.Bool
	s.bucket.Intercept(pattern, func(w http.ResponseWriter, r *http.Request) {
		answered.Store(true)
		proxy(w, r)
	})

	s.scrubBucket(true)
	img := s.mustPush(newImage(s.repo, s.newName("unsent")))
	s.sleep(noticeTime)
	s.checkReplicas(img, s.nodes, minWriteQuorum, "while a proxy answers for the bucket")

	bucket, err := query(leader, client.GetBucket, client.BucketQuery{Check: true})
	s.must("check the bucket", err)
	looksLost := strings.Contains(strings.Join(bucket.Faults, " "), "nothing is evicted")
	if looksLost || leader.Logged(lossMessage) > losses {
		s.failf("a proxy's response counts as a loss; the bucket is %+v", bucket)
	}

	s.bucket.Heal()
	s.awaitBucket("the bucket's faults outlast the proxy", func(b client.Bucket) bool { return len(b.Faults) == 0 })
	s.sleep(noticeTime) // A running scrub would absorb the next request for one.
	s.heal()
	return answered.Load()
}

// expireOldestObjects deletes what the bucket held before its newest notice, including the markers. It spares the
// objects that no node could replace. Pier must upload the others again.
func expireOldestObjects(s *simulation) bool {
	s.mustPush(newImage(s.repo, s.newName("aged")))
	s.syncBucket()
	oldest := s.bucket.Keys("pier/")

	mustCall(s, client.PauseBucket, client.None{})
	mustCall(s, client.ResumeBucket, client.BucketLocation{})
	s.syncBucket()

	var expired []digest.Digest
	cached := s.leader().Files()
	oldest = filter(oldest, func(key string) bool {
		d := model.ObjectKey(strings.TrimPrefix(key, "pier/")).Digest()
		if cached[d] {
			expired = append(expired, d)
		}
		return d == "" || cached[d]
	})

	s.notef("the bucket expires its %d oldest objects", len(oldest))
	s.bucket.Expire(oldest)
	s.scrubBucket(false)

	isMissing := func(d digest.Digest) bool {
		_, err := s.leader().State().BlobByDigest(d)
		return err == nil && len(s.bucket.Keys(objectsOf(d))) == 0
	}
	s.await(healTimeout, "expired objects aren't replaced", func() bool {
		return !slices.ContainsFunc(expired, isMissing)
	})

	s.syncBucket()
	return len(expired) > 0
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
