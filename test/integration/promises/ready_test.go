package promises

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// A node that receives the leader's heartbeats but can't send to any node must fail its push readiness probe,
// because a push through it would fail.
func TestNodeThatCannotCatchUpIsNotReadyForPushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "", "--voter=false")
		x := c.Nodes[3]
		c.Eventually("the node is ready", func() bool { return x.Control().Health(t.Context(), true) == nil })

		for _, other := range c.Others(x) {
			c.Net.CutOneWay(x.Name, other.Name)
		}
		if err := x.Control().Health(t.Context(), true); err == nil || !strings.Contains(err.Error(), "keep up") {
			t.Errorf("push readiness probe = %v, want an error that says the node can't keep up", err)
		}
		c.Must(x.Control().Health(t.Context(), false))

		c.Net.Heal()
		c.Eventually("the node is ready again", func() bool { return x.Control().Health(t.Context(), true) == nil })
	})
}

func TestClientChoosesAWorkingNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--open=true", "", "", "")
		first, second, third := c.Nodes[0], c.Nodes[1], c.Nodes[2]

		// The host name resolves to all three nodes. A client that simply dials the name reaches the first one.
		nodes := map[string]*harness.Node{"registry.lan": first, "10.0.0.1": first, "10.0.0.2": second, "10.0.0.3": third}
		status := func() (client.Status, error) {
			byName := client.New(client.Options{
				Server: "registry.lan:5000",
				Lookup: func(context.Context, string) ([]string, error) {
					return []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, nil
				},
				Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
					host, _, _ := net.SplitHostPort(address)
					return c.DialContext(ctx, network, strings.TrimPrefix(nodes[host].URL(), "http://"))
				},
				ReadTimeout: time.Minute,
			})
			return client.GetStatus.Do(t.Context(), byName, client.None{})
		}

		c.Net.Cut(first.Name, second.Name)
		c.Net.Cut(first.Name, third.Name)
		time.Sleep(10 * time.Second)
		if s, err := status(); err != nil || !s.Quorum {
			t.Errorf("with the first node cut off, quorum = %v, %v, want true", s.Quorum, err)
		}

		c.Net.Freeze(first.Name)
		if s, err := status(); err != nil || !s.Quorum {
			t.Errorf("with the first node hung, quorum = %v, %v, want true", s.Quorum, err)
		}

		second.Kill()
		time.Sleep(10 * time.Second)
		if s, err := status(); err != nil || s.Quorum {
			t.Errorf("with no node ready, quorum = %v, %v, want false and no error", s.Quorum, err)
		}

		c.Net.Thaw(first.Name)
		c.Net.Heal()
		second.Start()
	})
}
