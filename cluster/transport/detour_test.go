package transport

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// triangle has the ports of three members. The tests connect a to b, with c as the helper.
type triangle struct {
	t       *testing.T
	net     *faultnet.Net
	a, b, c *Port
	work    sync.WaitGroup

	addresses sync.Map
	removed   sync.Map // maps a node's ID to the ID of a node that it considers removed
	// dialsFail makes a's direct dials to b fail, without affecting the open connections.
	dialsFail atomic.Bool
}

func newTriangle(t *testing.T) *triangle {
	tri := &triangle{t: t, net: faultnet.New()}
	t.Cleanup(tri.work.Wait)

	secrets := Secrets{NewSecret()}
	tri.a = tri.start("a", secrets)
	tri.b = tri.start("b", secrets)
	tri.c = tri.start("c", secrets)
	return tri
}

func (tri *triangle) start(self model.NodeID, secrets Secrets) *Port {
	p, err := New(Config{
		ID:      self,
		Listen:  "127.0.0.1:0",
		Secrets: secrets,
		Network: tri.net.Of(string(self)),
		Logger:  slog.New(slog.DiscardHandler),
		MemberAddress: func(id model.NodeID) (string, error) {
			address, exists := tri.addresses.Load(id)
			if removed, _ := tri.removed.Load(self); !exists || removed == id {
				return "", errors.New("not a member")
			}
			if tri.dialsFail.Load() && self == "a" && id == "b" {
				return "127.0.0.1:1", nil
			}
			return address.(string), nil
		},
	})
	if err != nil {
		tri.t.Fatal(err)
	}

	tri.addresses.Store(self, p.Addr())
	tri.work.Go(func() { _ = p.Run(tri.t.Context()) })
	return p
}

func (tri *triangle) offerSpares() {
	tri.work.Go(func() { _ = tri.b.OfferSpares(tri.t.Context(), "a") })
	time.Sleep(time.Second)
}

// wantDetour lets a check its route to b after a probe, and checks whether a then takes a detour.
func (tri *triangle) wantDetour(responds, want bool) {
	tri.t.Helper()

	tri.a.CheckRoute(tri.t.Context(), "b", responds, []model.NodeID{"c"})
	if got := tri.a.Detoured("b"); got != want {
		tri.t.Fatalf("a takes a detour to b: %t, want %t", got, want)
	}
}

// connect returns both ends of a new connection from a to b.
func (tri *triangle) connect(proto string) (out, in net.Conn) {
	tri.t.Helper()

	out, err := tri.a.DialMember(tri.t.Context(), proto, "b", tri.b.Addr())
	if err != nil {
		tri.t.Fatal(err)
	}

	in, err = tri.b.Listener(proto).Accept()
	if err != nil {
		tri.t.Fatal(err)
	}

	return out, in
}

// lives reports whether a byte gets from one end of a connection to the other.
func lives(out, in net.Conn) bool {
	if _, err := out.Write([]byte{1}); err != nil {
		return false
	}

	_, err := in.Read(make([]byte, 1))
	return err == nil
}

const probeFailed, probeSucceeded = false, true

func TestDetourLastsAsLongAsTheFault(t *testing.T) {
	for name, inject := range map[string]func(*faultnet.Net){
		"a broken link":  func(n *faultnet.Net) { n.Cut("a", "b") },
		"a blocked port": func(n *faultnet.Net) { n.BlockTCP("b") },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			tri := newTriangle(t)
			tri.offerSpares()
			inject(tri.net)

			tri.wantDetour(probeFailed, true)
			tri.wantDetour(probeSucceeded, true)

			// A pause of the peer is no reason to return to the broken link.
			tri.net.Freeze("b")
			tri.wantDetour(probeFailed, true)
			tri.net.Thaw("b")

			out, in := tri.connect(ProtoRaft)
			if id, _ := PeerID(in); id != "a" || !lives(out, in) {
				t.Errorf("the connection over the detour comes from %q, want a working one from a", id)
			}

			tri.net.Heal()
			tri.wantDetour(probeSucceeded, false)
			if !lives(in, out) {
				t.Error("the change of route has lost the response to a request, want it delivered")
			}
			if lives(out, in) {
				t.Error("Raft's next request still takes the detour, want the connection closed")
			}
		})
	}
}

func TestDetourClosesBothEndsOfDeadConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		out, in := tri.connect(ProtoPeer)

		tri.net.Cut("a", "b")
		time.Sleep(time.Second) // The probe takes this long to fail.
		tri.wantDetour(probeFailed, true)

		for end, conn := range map[string]net.Conn{"a": out, "b": in} {
			if err := conn.SetDeadline(time.Now()); !errors.Is(err, net.ErrClosed) {
				t.Errorf("using the end at %s = %v, want net.ErrClosed", end, err)
			}
		}
	})
}

func TestCongestedLinkKeepsItsTransfers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		out, in := tri.connect(ProtoPeer)

		tri.work.Go(func() { _, _ = io.Copy(io.Discard, out) })
		tri.net.Delay("a", "b", 5*time.Second)
		_, _ = in.Write([]byte("part of a blob"))

		tri.wantDetour(probeFailed, false)
		if _, err := out.Write([]byte("more")); err != nil {
			t.Errorf("writing to a connection that still delivers data = %v, want no error", err)
		}
	})
}

func TestChangesOfRouteSpareASnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		out, in := tri.connect(ProtoRaft)

		const chunk, chunks = 256 << 10, 200
		tri.work.Go(func() {
			defer out.Close()

			for range chunks {
				if _, err := out.Write(make([]byte, chunk)); err != nil {
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})

		received := make(chan int64, 1)
		tri.work.Go(func() {
			n, _ := io.Copy(io.Discard, in)
			received <- n
		})

		// The sender reads nothing, and neither probes nor new connections get through.
		time.Sleep(time.Second)
		tri.dialsFail.Store(true)
		tri.wantDetour(probeFailed, false)

		_, _ = tri.a.DialMember(t.Context(), ProtoPeer, "b", "127.0.0.1:1")
		tri.wantDetour(probeFailed, true)

		time.Sleep(time.Second)
		tri.dialsFail.Store(false)
		tri.wantDetour(probeFailed, false)

		if got := <-received; got != chunk*chunks {
			t.Errorf("%d bytes of the snapshot have arrived, want all %d", got, chunk*chunks)
		}
	})
}

func TestBusyOrDeadNodeGetsNoDetour(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		tri.offerSpares()

		for pause := time.Duration(0); pause < 2*searchTimeout; pause += searchTimeout / 3 {
			tri.net.Freeze("b")
			time.AfterFunc(pause, func() { tri.net.Thaw("b") })
			tri.wantDetour(probeFailed, false)
			time.Sleep(pause)
		}

		tri.b.Close()
		tri.wantDetour(probeFailed, false)
	})
}

func TestFailedDialCausesADetourAlthoughProbesSucceed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		tri.net.Refuse("a", "b")

		_, err := tri.a.DialMember(t.Context(), ProtoPeer, "b", tri.b.Addr())
		if err == nil || !tri.a.RouteInDoubt("b") {
			t.Fatalf("the dial returned %v, want an error that puts the route in doubt", err)
		}
		tri.wantDetour(probeSucceeded, true)
	})
}

func TestHelperTakesNoDetourItself(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tri := newTriangle(t)
		tri.work.Go(func() { _ = tri.b.OfferSpares(t.Context(), "c") })
		time.Sleep(time.Second)

		tri.net.BlockTCP("b")
		if !tri.c.CheckRoute(t.Context(), "b", probeFailed, nil) {
			t.Fatal("the helper found no detour of its own")
		}
		tri.wantDetour(probeFailed, false)
	})
}

// Only the helper knows of the removal, as if the two ends lagged behind.
func TestTunnelConnectsOnlyMembers(t *testing.T) {
	for _, removed := range []model.NodeID{"a", "b"} {
		bubble.Run(t, string(removed), func(t *testing.T) {
			tri := newTriangle(t)
			tri.net.Cut("a", "b")
			tri.wantDetour(probeFailed, true)
			out, in := tri.connect(ProtoRaft)

			tri.removed.Store(model.NodeID("c"), removed)
			tri.c.Drop(removed)

			if lives(out, in) {
				t.Error("the tunnel still works after the removal, want it closed")
			}
			if _, err := tri.a.DialMember(t.Context(), ProtoRaft, "b", tri.b.Addr()); err == nil {
				t.Error("the helper has opened a new tunnel after the removal, want a refusal")
			}
		})
	}
}

func TestDetourRequestsKeepTheirEncoding(t *testing.T) {
	for want, request := range map[string]detourRequest{
		"T\x02n1": {kind: openTunnel, target: "n1"},
		"S\x00":   {kind: keepSpare},
		"C\x00":   {kind: closeAbandoned},
	} {
		if got := request.encode(); string(got) != want {
			t.Errorf("the encoding of %+v = %q, want %q", request, got, want)
		}
	}
}

func FuzzDetourRequest(f *testing.F) {
	f.Add([]byte("T\x02n1 and a handshake"))

	f.Fuzz(func(t *testing.T, data []byte) {
		unread := bytes.NewBuffer(data)

		request, err := readDetourRequest(unread)
		if err == nil && !bytes.Equal(append(request.encode(), unread.Bytes()...), data) {
			t.Errorf("reading %q gave %+v and left %q, want the same bytes in total", data, request, unread)
		}
	})
}
