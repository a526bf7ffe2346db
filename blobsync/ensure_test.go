package blobsync

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

func TestEnsureNeedsAMajorityAlive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		g.nodes[2].down.Store(true)
		blobs := []model.Blob{g.nodes[0].push(payload(100, "a")), g.nodes[0].push(payload(1<<20, "b"))}

		if err := g.nodes[1].Ensure(t.Context(), blobs); err != nil {
			t.Fatalf("Ensure with two of three nodes up = %v, want success", err)
		}
		for _, b := range blobs {
			if !g.nodes[1].holds(b) {
				t.Error("Ensure returned before the second replica existed, want it to wait for the replica")
			}
		}
		for _, x := range g.nodes[:2] {
			if files, err := os.ReadDir(x.dir + "/unsynced"); err != nil || len(files) > 0 {
				t.Errorf("unsynced files on %s after Ensure = %v, %v; want none", x.id, files, err)
			}
		}

		g.nodes[1].down.Store(true)
		b := g.nodes[0].push(payload(100, "c"))
		var short *TooFewReplicasError
		if err := g.nodes[0].Ensure(context.Background(), []model.Blob{b}); !errors.As(err, &short) ||
			len(short.Digests) != 1 ||
			short.Need != 2 {
			t.Errorf("Ensure with one of three nodes up = %v, want a TooFewReplicasError for 1 blob that needs 2 replicas", err)
		}
	})
}

// A push waits for a large layer as long as its bytes arrive.
func TestEnsureWaitsWhileBytesArrive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 128<<10)
		began := time.Now()
		err := g.nodes[0].Ensure(t.Context(), []model.Blob{g.nodes[0].push(payload(8<<20, "large"))})
		if took := time.Since(began); err != nil || took < ensureTimeout {
			t.Errorf("Ensure of a slow transfer = %v after %s, want success after at least %s", err, took, ensureTimeout)
		}
	})
}

// A push gives up on a transfer that has stalled.
func TestEnsureEndsWhenNoBytesArrive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 1<<20)
		data := payload(1<<20, "stuck")
		g.nodes[0].answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodGet {
				return false
			}
			if strings.HasPrefix(r.Header.Get("Range"), "bytes=0-") {
				_, _ = w.Write(data[:len(data)/2])
				_ = http.NewResponseController(w).Flush()
			}
			<-r.Context().Done()
			return true
		})

		var short *TooFewReplicasError
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{g.nodes[0].push(data)}); !errors.As(err, &short) {
			t.Errorf("Ensure with a stalled transfer = %v, want a TooFewReplicasError", err)
		}
	})
}

// A push doesn't ask again for layers that other nodes have just confirmed, unless the layers were uploaded again, or
// the nodes are down or have started again since then: they may lack the files now.
func TestEnsureRemembersConfirmations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		b := g.nodes[0].push(payload(100, "shared"))
		wait.Until(t, 30*time.Second, "the others have the blob", func() error {
			for _, x := range g.nodes[1:] {
				if !x.holds(b) {
					return errors.Join(g.nodes[0].Ensure(t.Context(), []model.Blob{b}), errors.New(string(x.id)+" lacks it"))
				}
			}
			return g.nodes[0].Ensure(t.Context(), []model.Blob{b})
		})

		ensure := func() error { // all calls together must take less than confirmationTTL
			ctx, cancel := context.WithTimeout(t.Context(), confirmationTTL/10)
			defer cancel()
			return g.nodes[0].Ensure(ctx, []model.Blob{b})
		}

		for _, x := range g.nodes[1:] {
			x.answerWith(func(w http.ResponseWriter, _ *http.Request) bool {
				http.Error(w, "it asks again", http.StatusInternalServerError)
				return true
			})
		}
		if err := ensure(); err != nil {
			t.Errorf("Ensure of a just confirmed blob = %v, want success without asking the peers again", err)
		}

		for _, x := range g.nodes[1:] {
			x.silent.Store(true)
		}
		if err := ensure(); err == nil {
			t.Error("Ensure relied on confirmations from nodes that are now down, want an error")
		}

		for _, x := range g.nodes[1:] {
			x.silent.Store(false)
		}
		g.nodes[0].view.Store(&map[model.NodeID]model.Node{"n2": {Epoch: 1}, "n3": {Epoch: 1}})
		if err := ensure(); err == nil {
			t.Error("Ensure relied on confirmations from before the nodes restarted, want an error")
		}

		g.nodes[0].view.Store(nil)
		b.Since++
		if err := ensure(); err == nil {
			t.Error("Ensure relied on a confirmation from before the blob's latest upload, want an error")
		}
	})
}

// A node can lose a file without a restart, so its confirmation must not count forever.
func TestConfirmationsExpire(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		origin, peer := g.nodes[0], g.nodes[1]

		b := origin.push(payload(100, "shared"))
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Fatal(err)
		}

		peer.answerWith(func(w http.ResponseWriter, _ *http.Request) bool {
			http.Error(w, "the disk has failed", http.StatusInternalServerError)
			return true
		})
		time.Sleep(confirmationTTL)

		if err := origin.Ensure(t.Context(), []model.Blob{b}); err == nil {
			t.Error("Ensure relied on an expired confirmation, want an error")
		}
	})
}

// The write quorum is fixed only for one attempt, so a push that keeps waiting has to reach the new one.
func TestWaitingPushAdoptsARaisedReplicaCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var replicas atomic.Int64
		replicas.Store(2)
		settings := func() model.Replication { return model.Replication{Replicas: int(replicas.Load())} }

		g := newTestCluster(t, 4, Config{Replication: settings}, 0)
		origin := g.nodes[0]
		for _, x := range g.nodes[1:] {
			x.down.Store(true)
		}

		b := origin.push(payload(100, "overlap"))
		done := make(chan error, 1)
		go func() { done <- origin.Ensure(t.Context(), []model.Blob{b}) }()

		// The setting changes during the first attempt. A second node, which used to be enough, returns after it.
		time.Sleep(time.Second)
		replicas.Store(4)
		time.Sleep(ensureTimeout / 3)
		g.nodes[1].down.Store(false)

		err := <-done
		if short, ok := errors.AsType[*TooFewReplicasError](err); !ok || short.Need != 3 {
			t.Errorf("Ensure with two of four replicas = %v, want a TooFewReplicasError that needs 3", err)
		}
	})
}

// A substitute, which stores a blob in place of an unavailable node, may release its replica at any time. Ensure
// therefore must not cache a substitute's confirmation.
func TestAnswersOfSubstitutesAreNotRemembered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		x := g.nodes[0]
		b := x.push(payload(100, "x"))
		holders := place(b.Digest, x.Nodes(), 2)
		for _, y := range g.nodes[1:] {
			y.down.Store(y.id == holders[0] || holders[0] == x.id && y.id == holders[1])
		}
		if err := x.Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Fatal(err)
		}
		for _, y := range g.nodes {
			if !slices.Contains(holders, y.id) && x.confirmed.Contains(confirmation{y.id, 0, b.Digest, b.Since}) {
				t.Errorf("Ensure cached the confirmation of the substitute %s, want only those of the holders %v cached",
					y.id, holders)
			}
		}
	})
}

// A leaving node has already handed over its blobs, so replicas that reach it later don't count, even if the pushing
// node doesn't know yet that it is leaving.
func TestCopiesOnALeavingNodeDontCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		x := g.nodes[0]

		var b model.Blob
		for i := 0; ; i++ { // Find a blob for which x is one of the holders.
			b = x.push(payload(100, fmt.Sprint(i)))
			if holders := place(b.Digest, x.Nodes(), 2); slices.Contains(holders, x.id) {
				break
			}
		}

		for _, y := range g.nodes[1:] {
			y.view.Store(&map[model.NodeID]model.Node{y.id: {Draining: true}})
		}
		if err := x.Ensure(t.Context(), []model.Blob{b}); err == nil {
			t.Error("Ensure counted a replica on a draining node, want an error")
		}

		// With three of four nodes draining, a draining node's replica must count for pushes until that node starts to leave
		// the cluster.
		for _, leaving := range []bool{false, true} {
			x.view.Store(&map[model.NodeID]model.Node{"n1": {Draining: true}, "n2": {Draining: true}, "n3": {Draining: true}})
			x.SetLeaving(leaving)
			if here, _ := x.counted([]model.Blob{b}); len(here) > 0 == leaving {
				t.Errorf("leaving: %t, counted replicas = %v; want the replica counted only while the node isn't leaving",
					leaving, here)
			}
		}
	})
}

// A push must succeed even if all nodes chosen for its blob are unresponsive but still considered alive. This happens
// if a node crashes while joining, because gossip never declares an unknown member dead.
func TestPushPassesOverManySilentMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		for _, x := range g.nodes[2:] {
			x.answerWith(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
		}

		b := g.nodes[0].push(g.payloadPlacedOn(100, "n3", "n4"))
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Fatal(err)
		}
	})
}
