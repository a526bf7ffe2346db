package blobsync

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

// newJoiner returns a node with n small blobs, and an empty node that has joined it but isn't running yet. As after a
// snapshot, the second node doesn't see the blobs as new uploads.
func newJoiner(t *testing.T, n int) (origin, joiner *testNode, blobs []model.Blob) {
	t.Helper()

	g := newTestCluster(t, 1, Config{}, 0)
	origin = g.nodes[0]
	for i := range n {
		blobs = append(blobs, origin.push(fmt.Append(nil, "blob ", i)))
	}

	joiner = &testNode{id: "n2", cluster: g}
	joiner.build(Config{})
	joiner.comparer.done.index = blobs[n-1].Since
	g.join(joiner)

	return origin, joiner, blobs
}

// compareNow makes a node that isn't running compare its disk with all blobs.
func (x *testNode) compareNow() {
	x.comparer.readLayout()
	x.comparer.compareAll(x.cluster.t.Context())
}

func TestSmallBlobsAreCopiedInOneRequest(t *testing.T) {
	for _, n := range []int{20, 80} {
		bubble.Run(t, fmt.Sprint(n), func(t *testing.T) {
			origin, joiner, blobs := newJoiner(t, n)

			var requests atomic.Int64
			origin.answerWith(func(http.ResponseWriter, *http.Request) bool {
				requests.Add(1)
				return false
			})

			joiner.compareNow()
			joiner.run()
			time.Sleep(time.Second)

			if copied := len(joiner.have(blobs)); copied != n || requests.Load() != 1 {
				t.Errorf("copied %d of %d blobs in %d requests, want all in one request", copied, n, requests.Load())
			}
		})
	}
}

func TestDamagedBlobInABatchStaysMissing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		origin, joiner, blobs := newJoiner(t, 20)
		origin.damage(blobs[0])

		joiner.compareNow()
		joiner.run()
		time.Sleep(time.Second)

		if missing := joiner.Stats().Missing; missing != 1 || joiner.holds(blobs[0]) {
			t.Errorf("%d blobs are missing, want only the damaged one", missing)
		}
	})
}

func TestBlobsArriveFromAPeerWithoutBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		origin, joiner, blobs := newJoiner(t, 20)
		origin.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path != "/blobs/batch" {
				return false
			}

			w.WriteHeader(http.StatusMethodNotAllowed)
			return true
		})

		joiner.compareNow()
		joiner.run()

		for _, b := range blobs {
			joiner.waitForBlob(b)
		}
	})
}

func TestBlobsBeyondTheQueueLimitAreCountedAndCopied(t *testing.T) {
	for _, n := range []int{10, 40} {
		bubble.Run(t, fmt.Sprint(n), func(t *testing.T) {
			_, joiner, blobs := newJoiner(t, n)
			joiner.missing.queueLimit = 4
			joiner.compareNow()

			listed := len(joiner.missing.all)
			if missing := joiner.Stats().Missing; listed != 4 || missing != int64(n) {
				t.Errorf("of %d blobs, %d are listed and %d count as missing; want 4 listed and all missing", n, listed, missing)
			}

			request := inventoryRequest{Placement: joiner.layout().Fingerprint()}
			if _, err := joiner.takeInventory(t.Context(), request); err == nil {
				t.Error("takeInventory succeeded although the node can't list all its missing blobs, want an error")
			}

			joiner.run()
			time.Sleep(time.Second)

			copied := len(joiner.have(blobs))
			if err := joiner.CheckCaughtUp(); err != nil || copied != n {
				t.Errorf("copied %d of %d blobs, CheckCaughtUp = %v; want all blobs and no error", copied, n, err)
			}
		})
	}
}
