package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// startGossip starts a gossip member that listens on ip and advertises the host in advertise. It returns the member and
// its listening address.
func startGossip(
	t *testing.T, network transport.Network, id model.NodeID, secrets transport.Secrets, ip, advertise string,
) (m *Members, address string) {
	t.Helper()

	port, err := transport.New(transport.Config{
		ID: id, Listen: net.JoinHostPort(ip, "0"), Secrets: secrets, Network: network,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- port.Run(ctx) }()

	address = port.Addr()
	_, number, _ := net.SplitHostPort(address)
	m, err = New(Config{
		ID: id, Meta: Meta{Cluster: address}, Port: port, Advertise: net.JoinHostPort(advertise, number),
		Keys: secrets.GossipKeys(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		m.Kill()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})

	return m, address
}

// Gossip must work for a node whose advertised name doesn't resolve at startup, as when a node boots before the DNS
// server. The test runs on the real clock, because it uses the machine's resolver.
func TestGossipWorksIfOwnNameDoesNotResolveAtStartup(t *testing.T) {
	secrets := transport.Secrets{transport.NewSecret()}
	a, _ := startGossip(t, transport.System(), "a", secrets, "127.0.0.1", "127.0.0.1")
	b, address := startGossip(t, transport.System(), "b", secrets, "127.0.0.2", "no such host")
	a.Join([]string{address})
	wait.Until(t, time.Minute, "the two nodes to discover each other", func() error {
		if _, ok := a.Hint("b"); !ok || b.Alone() {
			return fmt.Errorf("the nodes haven't met yet (a knows b: %t)", ok)
		}
		return nil
	})
	wait.Until(t, time.Minute, "an answer to a ping", func() error {
		if silent := a.UDPUnreachable(); len(silent) > 0 {
			return fmt.Errorf("%v gets no packets", silent)
		}
		return nil
	})
}

// A node restarts on a new port without telling the node "observer", which must still learn the new port. The
// observer's indirect pings go through a third node, "witness", which knows only the new port.
func TestObserverThatMissedAMoveLearnsTheNewPort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New()
		secrets := transport.Secrets{transport.NewSecret()}
		start := func(id model.NodeID) (*Members, string) {
			return startGossip(t, network.Of(string(id)), id, secrets, "127.0.0.1", "127.0.0.1")
		}

		observer, observerAddress := start("observer")
		before, oldAddress := start("moving")
		observer.Join([]string{oldAddress})
		before.Kill()

		_, newAddress := start("moving")
		witness, _ := start("witness")
		witness.Join([]string{newAddress})

		wait.Until(t, time.Minute, "the observer to learn the new port", func() error {
			// Make the witness and the observer exchange their member lists now. memberlist does so only every 30 seconds.
			witness.Join([]string{observerAddress})

			if hint, _ := observer.Hint("moving"); hint.Cluster != newAddress {
				return fmt.Errorf("the observer's hint is %+v, want the address %s", hint, newAddress)
			}
			return nil
		})
	})
}
