package blobsync

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

// switchedBucket is an active bucket whose objects are either all stored or all absent.
type switchedBucket struct {
	noBucket
	isStored atomic.Bool
}

func (*switchedBucket) Mode() model.BucketMode { return model.BucketActive }

func (b *switchedBucket) ObjectState(digest.Digest) model.ObjectState {
	object := model.ObjectState{Mode: model.BucketActive, Healthy: true}
	if b.isStored.Load() {
		object.Status = model.ObjectStored
	}
	return object
}

// Before a node releases a replica, it hides the replica from pushes, and checks in the latest state that the bucket
// still has the blob (rule 3 of the bucket design).
func TestReplicaIsReleasedOnlyIfTheBucketStillHasTheBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var bucket switchedBucket
		g := newTestCluster(t, 1, Config{Bucket: &bucket}, 0)
		x := g.nodes[0]
		blob := x.push(payload(100, "a"))
		synctest.Wait()

		for _, isStillStored := range []bool{false, true} {
			g.catchUp = func() error {
				if x.store.HasReplica(blob.Digest, blob.Size) {
					t.Error("HasReplica = true while the replica is being released, want false so that no push counts it")
				}
				bucket.isStored.Store(isStillStored)
				return nil
			}

			bucket.isStored.Store(true)
			x.surplus.release(t.Context(), []model.Blob{blob})

			if isReleased := x.store.Cache.Has(blob.Digest); isReleased != isStillStored {
				t.Errorf("the bucket still has the blob: %t, the replica was released: %t; want both the same",
					isStillStored, isReleased)
			}
		}
	})
}

// With a bucket, a holder may release its replica, so a push can't rely on an earlier confirmation (rule 3 of the
// bucket design).
func TestPushAsksAgainAboutAReplicaThatMayBeReleased(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Bucket: &switchedBucket{}}, 0)
		pusher, holder := g.nodes[0], g.nodes[1]
		blob := pusher.push(payload(100, "a"))

		for range 2 {
			err := pusher.Ensure(t.Context(), []model.Blob{blob})
			if err != nil || !holder.store.HasReplica(blob.Digest, blob.Size) {
				t.Fatalf("Ensure = %v, want success and a replica on the second node", err)
			}

			synctest.Wait()
			if err := holder.store.Cache.Add(blob.Digest, blob.Size); err != nil {
				t.Fatal(err)
			}
		}
	})
}
