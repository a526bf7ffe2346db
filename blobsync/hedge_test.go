package blobsync

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"testing"
	"time"

	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// hang makes a node accept requests, but never respond.
func (x *testNode) hang() {
	x.answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
		_, _ = io.Copy(io.Discard, r.Body) // Otherwise the server doesn't notice when the client is gone.
		<-r.Context().Done()
		return true
	})
}

// mustSucceedWithin fails the test if do fails, or takes longer than limit on the fake clock.
func mustSucceedWithin(t *testing.T, limit time.Duration, do func() error) {
	t.Helper()

	start := time.Now()
	if err := do(); err != nil || time.Since(start) > limit {
		t.Fatalf("the operation took %s (limit: %s) and returned %v, want success within the limit",
			time.Since(start), limit, err)
	}
}

// ensure returns a function that calls Ensure for the blobs on this node.
func (x *testNode) ensure(blobs ...model.Blob) func() error {
	return func() error { return x.Ensure(x.cluster.t.Context(), blobs) }
}

func TestPushDoesNotWaitForAFaultyHolder(t *testing.T) {
	faults := map[string]func(*testNode){
		"hangs": (*testNode).hang,
		"fails": func(x *testNode) {
			x.answerWith(func(w http.ResponseWriter, _ *http.Request) bool {
				w.WriteHeader(http.StatusBadGateway)
				return true
			})
		},
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
			inject(g.nodes[1])

			b := g.nodes[0].push(g.payloadPlacedOn(100_000, "n1", "n2"))
			mustSucceedWithin(t, 500*time.Millisecond, g.nodes[0].ensure(b))

			if !g.nodes[2].holds(b) {
				t.Error("n3 has no replica after the push, want it to store one in place of the faulty n2")
			}
		})
	}
}

// A push adds a small layer to a large image, and a node hangs. The delay before the push tries a substitute node must
// not grow with the size of the layers that are already replicated.
func TestReplicatedLayersDoNotDelayTheSwitchToASubstitute(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
		base := g.nodes[0].push(g.payloadPlacedOn(30<<20, "n1", "n3"))
		g.nodes[2].waitForBlob(base)

		g.nodes[1].hang()
		added := g.nodes[0].push(g.payloadPlacedOn(1000, "n1", "n2"))
		mustSucceedWithin(t, 500*time.Millisecond, g.nodes[0].ensure(base, added))
	})
}

func TestHedgeSkipsASubstituteInTheOriginsZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(2, 0)}, 1<<20, "a", "a", "b", "c", "d")
		g.nodes[3].down.Store(true)
		g.nodes[4].down.Store(true)

		b := g.nodes[0].push(g.payloadPlacedOn(4<<20, "n1", "n3"))
		mustSucceedWithin(t, time.Minute, g.nodes[0].ensure(b))

		if g.nodes[1].IsArriving(b) {
			t.Error("n2, in the uploading node's zone, is downloading the blob; want the second replica only in another zone")
		}
	})
}

func TestSubstituteForAHungHolderIsInASecondZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(2, 0)}, 0, "a", "a", "b", "b", "c")
		g.nodes[2].hang()

		b := g.nodes[0].push(g.payloadPlacedOn(1000, "n1", "n3"))
		mustSucceedWithin(t, time.Second, g.nodes[0].ensure(b))

		if g.nodes[1].holds(b) || g.nodes[3].holds(b) == g.nodes[4].holds(b) {
			t.Error("the wrong nodes replaced the hung n3, want a replica on exactly one of n4 and n5, and none on n2")
		}
	})
}

// A replication request that reaches its own deadline must not report the peer as failed. Otherwise every long transfer
// would make the push ask a substitute node needlessly.
func TestEndOfAnAttemptIsNotAFailureOfTheNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		origin := newTestCluster(t, 2, Config{}, 0).nodes[0]
		origin.cutFrom.Store(model.NodeID("n2"))
		b := origin.push(payload(100, "slow"))

		// Repeat the request, because a select on an expired context would deliver a wrong report only half of the time.
		const attempts = 30
		responses := make(chan ensureResponse, attempts)
		attempt := &replicationAttempt{
			replicationRequest: &replicationRequest{s: origin.Sync},
			layout:             origin.layout(),
			responses:          responses,
		}
		for range attempts {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			attempt.ensureOn(ctx, "n2", ensureEndpoint, []model.Blob{b})
			cancel()
		}

		if n := len(responses); n > 0 {
			t.Errorf("%d of %d attempts that timed out reported a failed node, want none", n, attempts)
		}
	})
}

// Once the speed of the links has been measured, a push in a healthy cluster must not create an extra replica on a
// substitute node, however slow the links are.
func TestHealthyClusterMakesNoExtraReplicas(t *testing.T) {
	tier.Full(t)

	for name, bytesPerSecond := range map[string]int{"fast": 100 << 20, "slow": 1 << 20} {
		bubble.Run(t, name, func(t *testing.T) {
			g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, bytesPerSecond)
			origin := g.nodes[0]

			for _, holder := range []model.NodeID{"n2", "n3"} {
				mustSucceedWithin(t, time.Minute, origin.ensure(origin.push(g.payloadPlacedOn(4<<20, "n1", holder))))
			}
			time.Sleep(time.Minute)

			before := origin.Stats().ServedBytes
			b := origin.push(g.payloadPlacedOn(16<<20, "n1", "n2"))
			mustSucceedWithin(t, time.Minute, origin.ensure(b))

			if sent := origin.Stats().ServedBytes - before; sent != b.Size || g.nodes[2].IsArriving(b) {
				t.Errorf("the origin sent %d bytes for a blob of %d, want exactly one transfer", sent, b.Size)
			}
		})
	}
}

func TestReadSwitchesAwayFromAFaultyHolder(t *testing.T) {
	faults := map[string]func(*testNode){
		"hangs": (*testNode).hang,
		"drips": func(x *testNode) { x.drips.Store(true) },
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)

			contents := make(map[model.Blob][]byte)
			for range 8 {
				data := g.payloadPlacedOn(200_000, "n1", "n2")
				b := g.nodes[0].push(data)
				g.nodes[1].waitForBlob(b)
				contents[b] = data
			}

			inject(g.nodes[1])
			for b, data := range contents {
				mustSucceedWithin(t, time.Second, func() error {
					got, err := g.nodes[2].read(b)
					if err == nil && !bytes.Equal(got, data) {
						t.Error("the blob that was read differs from the one that was pushed")
					}
					return err
				})
			}

			if !g.nodes[2].PeerStats().Of("n2").Avoided {
				t.Error("the faulty peer n2 isn't avoided after the reads, want it avoided")
			}
		})
	}
}

// Eight concurrent downloads share one healthy link, which makes each of them slow. They must not switch to another
// peer because of that.
func TestDownloadsThatShareALinkKeepTheirSupplier(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 4<<20)

		var blobs []model.Blob
		for range 8 {
			blobs = append(blobs, g.nodes[0].push(g.payloadPlacedOn(2<<20, "n1", "n2", "n3")))
		}
		mustSucceedWithin(t, time.Minute, g.nodes[2].ensure(blobs...))

		for _, b := range blobs {
			g.nodes[2].waitForBlob(b)
		}
		if requests := g.nodes[0].gets.Load() + g.nodes[1].gets.Load(); requests != 16 {
			t.Errorf("two replicas of eight blobs took %d requests, want 16", requests)
		}
	})
}

func TestRangeReadSwitchesAwayFromAHungHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
		b := g.nodes[0].push(g.payloadPlacedOn(1000, "n1", "n2"))
		g.nodes[1].waitForBlob(b)

		r, err := g.nodes[2].newRemoteReader(t.Context(), b)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = r.Close() }()

		g.nodeByID(r.holder).hang()
		mustSucceedWithin(t, time.Second, func() error {
			_, _, err := r.Part(0, 10)
			return err
		})
	})
}

func TestChainSkipsADistantOrUnusableNode(t *testing.T) {
	probes := map[string]func(x *testNode){
		"distant": func(x *testNode) { x.PeerStats().NoteResponse("n2", 20*time.Millisecond, false) },
		"silent":  func(x *testNode) { x.PeerStats().NoteSilence("n2") },
		"slow":    func(x *testNode) { x.PeerStats().NoteResponse("n2", time.Millisecond, true) },
	}

	for name, probe := range probes {
		bubble.Run(t, name, func(t *testing.T) {
			g := newTestCluster(t, 3, Config{}, 0)
			for range 5 {
				probe(g.nodes[0])
				probe(g.nodes[2])
				g.nodes[0].PeerStats().NoteResponse("n3", time.Millisecond, false)
				g.nodes[2].PeerStats().NoteResponse("n1", time.Millisecond, false)
			}

			g.nodes[2].waitForBlob(g.nodes[0].push(g.payloadPlacedOn(1000, "n1", "n2", "n3")))
			if requests := g.nodes[1].gets.Load(); requests > 0 {
				t.Errorf("the blob was requested through n2, want that node skipped")
			}

			a := &announcer{fetcher: g.nodes[0].fetches}
			for _, upload := range []string{"a", "b", "c", "d", "e", "f"} {
				if tailers := a.chooseTailers(upload, map[model.NodeID]int{}, a.lastResorts()); tailers[0] != "n3" {
					t.Errorf("the nodes chosen to copy the running upload are %v, want the healthy n3 first", tailers)
				}
			}
		})
	}
}

// A push must not be delayed if n2, the second node in the replication chain, can't reach the uploading node. Only n2
// knows about the broken link, so it looks healthy to the nodes after it.
func TestChainSkipsANodeThatIsCutOffFromTheOrigin(t *testing.T) {
	cases := map[string]struct {
		zones       []string
		noticeAfter time.Duration
	}{
		"no zones":       {zones: []string{"", "", "", ""}},
		"remote origin":  {zones: []string{"a", "b", "b", "b"}},
		"noticed midway": {zones: []string{"a", "b", "b", "b"}, noticeAfter: time.Second},
	}

	for name, c := range cases {
		bubble.Run(t, name, func(t *testing.T) {
			g := newZones(t, Config{}, 0, c.zones...)
			origin, cutOff := g.nodes[0], g.nodes[1]

			cutOff.cutFrom.Store(origin.id)
			time.AfterFunc(c.noticeAfter, func() { cutOff.PeerStats().NoteSilence(origin.id) })

			b := origin.push(g.payloadPlacedOn(1000, "n1", "n2", "n3", "n4"))
			mustSucceedWithin(t, c.noticeAfter+peerstats.MinHedgeDelay/2, origin.ensure(b))
		})
	}
}

func TestSpaceCheckDoesNotWaitForASilentNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		g.nodes[1].hang()

		mustSucceedWithin(t, fullTimeout/10, func() error { return g.nodes[0].EnsureSpace(t.Context(), fullBytes) })
	})
}
