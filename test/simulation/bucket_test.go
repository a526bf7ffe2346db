package simulation

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/repair"
	"pier/internal/model"
	"pier/test/kit/fakes3"
)

const (
	bucketURL = "s3://images/pier"
	blobKeys  = "pier/blobs/"
)

// bucketOperations are the operations that need the cluster to use an S3 bucket. Each leaves the bucket in use.
var bucketOperations = []operation{
	{"bucket-outage", 1, failBucket},
	{"bucket-proxy", 1, answerLikeProxy},
	{"expire-objects", 1, expireOldestObjects},
	{"lose-object", 1, loseObject},
	{"upload-again", 1, uploadOverRuinedObject},
	{"scrub-bucket", 1, scrubRuinedObject},
	{"throttle-bucket", 1, throttleBucket},
	{"backup-with-bucket", 1, backUpWithBucket},
	{"recover-with-bucket", 1, recoverWithBucket},
	{"takeover", 1, takeOverBucket},
	{"rival-cluster", 1, meetRivalCluster},
	{"outdated-holder", 1, isolateHolderBeforeRelease},
}

// bucketScenarios don't look for particular files on the disks, so they can also run with a bucket.
var bucketScenarios = []string{
	"rollback", "load-balancer", "graceful-stop", "leader-change", "fall-behind", "flip-state-bit", "diverge-state",
}

// diskOperations assume that the disks have all blobs. The first two have variants in bucketOperations.
var diskOperations = []string{"backup", "recover", "last-replica"}

// hasBucketRound reports whether this seed runs an extra round with an S3 bucket, as half of each topology's seeds do.
func (s *simulation) hasBucketRound() bool { return (s.seed+s.seed/uint64(len(topologies)))%2 == 1 }

// runBucketRound moves the layers into a bucket, runs operations, and moves the layers back.
func (s *simulation) runBucketRound(choices []operation) {
	s.beginStep("add a bucket")
	s.bucket = fakes3.New(s.t).Serve(s.cluster.Net, fakes3.Address)
	for _, x := range s.nodes {
		x.bucket = s.bucket
	}

	s.setBucket()

	choices = filter(choices, func(op operation) bool { return !slices.Contains(diskOperations, op.name) })
	suitable := filter(selected(s.t, scenarios), func(op operation) bool {
		return slices.Contains(bucketScenarios, op.name)
	})

	program := selected(s.t, bucketOperations)
	if len(suitable) > 0 {
		program = append(program, pick(s, suitable))
	}

	for _, op := range shuffled(s, program) {
		for range min(2, len(choices)) {
			s.perform(pick(s, choices))
		}

		s.heal()
		s.sleep(time.Until(s.disksFreed.Add(noticeTime)))
		s.perform(op)
	}

	s.beginStep("remove the bucket")
	s.heal()
	mustCall(s, client.RemoveBucket, client.None{})
	s.awaitBucket("the layers don't move back", func(b client.Bucket) bool { return b.Mode == "" })

	s.bucket.Delete("pier/")
	s.checkStep()
	s.heal()
	s.checkRound()
}

// objectsOf returns the key prefix of a blob's objects in the bucket.
func objectsOf(d digest.Digest) string { return blobKeys + d.Algorithm().String() + "/" + d.Encoded() }

// awaitBucket waits until the bucket's status meets a condition, and reports the violation after a timeout.
func (s *simulation) awaitBucket(violation string, isMet func(client.Bucket) bool) {
	s.require(healTimeout, violation, func() error {
		bucket, err := query(s.anyNode(), client.GetBucket, client.BucketQuery{})
		if err == nil && !isMet(bucket) {
			return fmt.Errorf("the bucket is %+v", bucket)
		}
		return err
	})
}

// syncBucket requests a snapshot in the bucket, and waits until it has been taken.
func (s *simulation) syncBucket() {
	asked, err := query(s.anyNode(), client.SyncBucket, client.None{})
	s.must("ask for a snapshot", err)
	s.awaitBucket("no snapshot is taken", func(b client.Bucket) bool { return b.Synced >= asked.Requested })
}

// failBucket checks that pushes go to the disks while the bucket fails.
func failBucket(s *simulation) bool {
	s.notef("the bucket fails")
	s.bucket.Intercept("", pick(s, []http.HandlerFunc{fakes3.Hang, fakes3.Refuse(http.StatusForbidden, "AccessDenied")}))

	img := s.mustPush(s.nextImage())
	s.sleep(s.duration(2 * time.Minute))
	s.checkReplicas(img, s.nodes, minWriteQuorum, "while the bucket fails")

	s.bucket.Heal()
	s.heal()
	return true
}

// loseObject deletes a cached layer from the bucket. After the bucket is paused and resumed, Pier must upload it again.
func loseObject(s *simulation) bool {
	objects := objectsOf(layerOf(s.mustPush(newImage(s.repo, s.newName("lost")))))
	s.syncBucket()

	s.notef("the bucket loses %s", objects)
	s.bucket.Delete(objects)
	mustCall(s, client.PauseBucket, client.None{})
	mustCall(s, client.ResumeBucket, client.BucketLocation{})

	s.await(healTimeout, "a lost object isn't replaced", func() bool { return len(s.bucket.Keys(objects)) > 0 })
	return true
}

// takeOverBucket destroys all nodes, and restores the cluster from a snapshot in the bucket. Blob uploads are blocked
// beforehand, so the snapshot itself must contain the newest blobs.
func takeOverBucket(s *simulation) bool {
	s.bucket.Intercept("PUT /images/"+blobKeys, fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
	s.mustPush(s.nextImage())
	s.syncBucket()

	s.destroy(s.nodes...)
	s.receiver.reset()
	s.bucket.Heal()

	secrets, err := transport.LoadSecrets(secretFile(s.nodes[0].Node))
	s.must("read the cluster secret", err)

	trust := backup.Trust{SnapshotKeys: secrets.SnapshotKeys()}
	target, err := backup.Open(bucketURL+"/snapshots", backup.Options{Dial: s.cluster.DialContext, Trust: trust})
	s.must("open the snapshots", err)
	point, err := target.Find(s.t.Context(), time.Time{})
	s.must("find a snapshot", err)

	founder := pick(s, filter(s.nodes, (*node).mayLead))
	s.must("restore the snapshot", repair.Restore(founder.Dir, "", func(state string, blobs backup.Paths) error {
		_, err := target.Restore(s.t.Context(), point, state, blobs, ignoreProgress)
		return err
	}))

	s.boot(founder)
	s.resumeBucket(founder)

	s.heal()
	mustCall(s, client.ResumeWebhook, client.WebhookName{Name: webhookName})
	return true
}

// meetRivalCluster simulates a second cluster that announces itself in the bucket. This cluster must pause the bucket.
func meetRivalCluster(s *simulation) bool {
	s.notef("another cluster writes a notice")
	s.bucket.Put("pier/notices/"+rand.Text(), nil)

	s.awaitBucket("the cluster ignores its rival", func(b client.Bucket) bool { return b.Mode == "paused" })
	s.requirePushes("while the bucket is paused")

	mustCall(s, client.ResumeBucket, client.BucketLocation{})
	return true
}

// isolateHolderBeforeRelease cuts off a node that has just learned that a blob is in the bucket, and then pauses the
// bucket. The node's outdated state allows it to release its replica, but it must keep that replica.
func isolateHolderBeforeRelease(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	leader := s.leader()
	layer := layerOf(s.mustPush(newImage(s.repo, s.newName("held"))))

	var releasing []*node
	isFound := s.pollUntil(noticeTime, func() bool {
		releasing = filter(without(s.nodes, leader), func(x *node) bool {
			_, object, _ := x.State().Object(layer)
			return object.Status == model.ObjectStored && x.Holds(layer)
		})
		return len(releasing) > 0
	})
	if !isFound {
		return false
	}

	x := pick(s, releasing)
	s.isolate(x)
	s.sleep(200 * time.Millisecond) // The leader's answer may already have been on its way to the node.

	// Check for the replica first, because pausing takes so long that the node could wrongly release it in the meantime.
	hadReplica := x.Holds(layer)

	s.require(retryTimeout, "the bucket can't be paused", func() error {
		return call(s, leader, client.PauseBucket, client.None{})
	})

	s.sleep(noticeTime)
	if hadReplica && !x.Holds(layer) {
		s.failf("%s has released a replica while the bucket was paused, want the replica kept", x)
	}

	repairNetwork(s)
	s.require(retryTimeout, "the bucket can't be resumed", func() error {
		return call(s, leader, client.ResumeBucket, client.BucketLocation{})
	})
	return hadReplica
}
