package cluster

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

// oldPeers makes a node's peers look like nodes of version 0.6.0, by refusing the RPCs that they lack.
type oldPeers struct{ refusals atomic.Int64 }

func (o *oldPeers) RoundTrip(req *http.Request) (*http.Response, error) {
	if !slices.Contains([]string{"measure", "dial-back", "trial", "padding"}, path.Base(req.URL.Path)) {
		return nil, http.ErrSkipAltProtocol
	}

	o.refusals.Add(1)
	refusal := httptest.NewRecorder()
	http.NotFound(refusal, req)
	return refusal.Result(), nil
}

// inBothForms runs a test with the current RPCs, and with the requests that replace them for version 0.6.0.
func inBothForms(t *testing.T, test func(*testing.T, trio)) {
	bubble.Run(t, "current", func(t *testing.T) { test(t, startTrio(t)) })

	bubble.Run(t, "old", func(t *testing.T) {
		c := startTrio(t)
		old := new(oldPeers)
		for _, m := range c.nodes {
			m.cluster.peers.control.current.Load().RegisterProtocol("http", old)
			m.cluster.peers.dedicated.current.Load().RegisterProtocol("http", old)
		}

		test(t, c)
		if old.refusals.Load() == 0 {
			t.Error("no RPC was refused, so the test hasn't used the old form")
		}
	})
}

func TestDialBackTellsWhetherAPeerCanConnect(t *testing.T) {
	inBothForms(t, func(t *testing.T, c trio) {
		connects, err := c.a.cluster.askToDialBack(t.Context(), c.b.cluster.ID())
		if !connects || err != nil {
			t.Errorf("dialing back over a working link = %t, %v; want true", connects, err)
		}

		c.net.Refuse(c.b.name, c.a.name)
		connects, err = c.a.cluster.askToDialBack(t.Context(), c.b.cluster.ID())
		if connects || err != nil {
			t.Errorf("dialing back to a port that refuses connections = %t, %v; want false without an error", connects, err)
		}
	})
}

func TestTrialPassesOnlyIfAllBytesArriveInTime(t *testing.T) {
	inBothForms(t, func(t *testing.T, c trio) {
		leader := &handover{node: c.leader.cluster.node}
		c.net.Throttle(c.a.name, c.b.name, 1<<20)

		for timeout, want := range map[time.Duration]bool{1500 * time.Millisecond: false, 5 * time.Second: true} {
			attempt := trial{Bytes: 2 << 20, Peers: []model.NodeID{c.b.cluster.ID()}, Needed: 1, Timeout: timeout}
			if got := leader.passes(t.Context(), c.a.cluster.ID(), attempt); got != want {
				t.Errorf("passing a trial of 2 MiB at 1 MiB/s within %v = %t, want %t", timeout, got, want)
			}
		}
	})
}

func TestMeasuringProbesThePeersAfresh(t *testing.T) {
	inBothForms(t, func(t *testing.T, c trio) {
		call := func(ctx context.Context, name string, request, response any) error {
			return c.leader.cluster.peers.call(ctx, c.a.cluster.ID(), name, request, response)
		}

		dead := c.b.cluster.ID()
		c.b.kill()

		r, err := askToMeasure(t.Context(), call)
		if link := r.Links[dead]; !link.Silent || err != nil {
			t.Errorf("the link to a node that has just died = %+v, %v; want it silent", link, err)
		}
	})
}
