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
	"pier/test/kit/wait"
)

// start starts gossip at an address of this machine. Other nodes are told the host in advertise.
func start(
	t *testing.T, id model.NodeID, secrets transport.Secrets, ip, advertise string,
) (m *Members, address string) {
	t.Helper()

	port, err := transport.New(transport.Config{
		ID: id, Listen: net.JoinHostPort(ip, "0"), Secrets: secrets, Network: transport.System(),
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

// After a power cut, a node may start before the DNS server that knows its name.
// The test runs on the real clock, because it asks the machine's resolver.
func TestNodeWhoseNameIsUnknownAtTheStart(t *testing.T) {
	secrets := transport.Secrets{transport.NewSecret()}
	a, _ := start(t, "a", secrets, "127.0.0.1", "127.0.0.1")
	b, address := start(t, "b", secrets, "127.0.0.2", "no such host")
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

// The witness has only ever known the node's new port, and is the one that the observer asks for indirect pings.
// The test runs on the real clock, because start uses the machine's network.
func TestObserverThatMissedAMoveLearnsTheNewPort(t *testing.T) {
	secrets := transport.Secrets{transport.NewSecret()}
	observer, observerAddress := start(t, "observer", secrets, "127.0.0.1", "127.0.0.1")
	before, oldAddress := start(t, "moving", secrets, "127.0.0.1", "127.0.0.1")
	observer.Join([]string{oldAddress})
	before.Kill()

	_, newAddress := start(t, "moving", secrets, "127.0.0.1", "127.0.0.1")
	witness, _ := start(t, "witness", secrets, "127.0.0.1", "127.0.0.1")
	witness.Join([]string{newAddress})

	wait.Until(t, time.Minute, "the observer to learn the new port", func() error {
		witness.Join([]string{observerAddress}) // memberlist would repeat this exchange only every 30 seconds.

		if hint, _ := observer.Hint("moving"); hint.Cluster != newAddress {
			return fmt.Errorf("the observer's hint is %+v, want the address %s", hint, newAddress)
		}
		return nil
	})
}
