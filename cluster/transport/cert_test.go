package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// DialJoin must accept only a server whose certificate is signed by the cluster's CA. Presenting the CA's certificate
// isn't enough, because that is public.
func TestJoinNeedsTheKeyOfTheCA(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		secret := NewSecret()
		member, err := issue("a", secret)
		if err != nil {
			t.Fatal(err)
		}
		other, err := issue("a", NewSecret())
		if err != nil {
			t.Fatal(err)
		}

		for name, x := range map[string]struct {
			chain [][]byte
			good  bool
		}{
			"its own": {member.Certificate, true}, "another's leaf": {[][]byte{other.Certificate[0], member.Certificate[1]},
				false}, "another's": {other.Certificate, false},
			"no CA":    {member.Certificate[:1], false},
			"too many": {append(member.Certificate[:2:2], member.Certificate[1]), false},
		} {
			key := other.PrivateKey
			if string(x.chain[0]) == string(member.Certificate[0]) {
				key = member.PrivateKey
			}

			network := faultnet.New().Of("a")
			lis, err := network.Listen("127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			lis = tls.NewListener(lis, &tls.Config{
				Certificates: []tls.Certificate{{Certificate: x.chain, PrivateKey: key}}, NextProtos: []string{ProtoJoin},
			})

			done := make(chan struct{})
			go func() {
				defer close(done)
				if c, err := lis.Accept(); err == nil {
					_ = c.(*tls.Conn).Handshake()
					_ = c.Close()
				}
			}()

			c, err := DialJoin(t.Context(), network, lis.Addr().String(), Fingerprint(secret))
			if (err == nil) != x.good {
				t.Errorf("DialJoin with the certificate chain %q = %v, want success: %t", name, err, x.good)
			}
			if err == nil {
				_ = c.Close()
			}

			<-done
			_ = lis.Close()
		}
	})
}

// noTickets is a TLS client session cache that fails the test if the server issues a session ticket.
type noTickets struct{ t *testing.T }

func (noTickets) Get(string) (*tls.ClientSessionState, bool) { return nil, false }

func (n noTickets) Put(_ string, s *tls.ClientSessionState) {
	if s != nil {
		n.t.Error("the server issued a session ticket, want none")
	}
}

// Only TLS 1.3 is accepted, and no session is resumed.
func TestNoSessionIsResumed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		b, _ := startPort(t, network, "b", secrets, nil)

		member, err := issue("a", secrets[0])
		if err != nil {
			t.Fatal(err)
		}
		cfg := &tls.Config{
			InsecureSkipVerify: true, NextProtos: []string{ProtoPeer}, Certificates: []tls.Certificate{member},
			ClientSessionCache: noTickets{t}, ServerName: "b",
		}

		raw, err := network.Dial(t.Context(), b.Addr())
		if err != nil {
			t.Fatal(err)
		}
		c := tls.Client(raw, cfg)
		if err := c.Handshake(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()

		in, err := b.Listener(ProtoPeer).Accept()
		if err != nil {
			t.Fatal(err)
		}

		if _, err := in.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil { // A session ticket would arrive before this byte.
			t.Fatal(err)
		}

		old := cfg.Clone()
		old.MaxVersion = tls.VersionTLS12
		if raw, err = network.Dial(t.Context(), b.Addr()); err != nil {
			t.Fatal(err)
		}
		if c := tls.Client(raw, old); c.Handshake() == nil {
			t.Errorf("the handshake succeeded with TLS version %x, want only TLS 1.3 accepted", c.ConnectionState().Version)
		}
	})
}

// The two ends of a connection may authenticate with different cluster secrets. The connection must be closed when
// either secret is dropped.
func TestConnectionEndsWithEitherSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		one, two := NewSecret(), NewSecret()
		a, _ := startPort(t, network, "a", Secrets{one, two}, nil)

		for _, x := range []struct {
			drop Secrets
			ends bool
		}{{Secrets{one}, true}, {Secrets{two}, true}, {Secrets{two, one}, false}} {
			b, _ := startPort(t, network, "b", Secrets{two, one}, nil)

			var in net.Conn
			// Connect many times, to check that the result doesn't depend on Go's random map order.
			for range 20 {
				if _, err := a.Dial(t.Context(), ProtoPeer, "b", b.Addr()); err != nil {
					t.Fatal(err)
				}
				var err error
				if in, err = b.Listener(ProtoPeer).Accept(); err != nil {
					t.Fatal(err)
				}
				if under := in.(*trackedConn).signers; under != [2]string{Fingerprint(two), Fingerprint(one)} {
					t.Fatalf("the connection uses the secrets %q, want the server's and then the client's", under)
				}
			}

			if b.ConnectionsUsing(Fingerprint(one)) != 20 || b.ConnectionsUsing(Fingerprint(two)) != 20 ||
				b.ConnectionsUsing("another") != 0 {
				t.Errorf(
					"connections using the first, the second and an unknown secret = %d, %d, %d; want 20, 20, 0",
					b.ConnectionsUsing(Fingerprint(one)),
					b.ConnectionsUsing(Fingerprint(two)),
					b.ConnectionsUsing("another"),
				)
			}

			if err := b.Swap(x.drop); err != nil {
				t.Fatal(err)
			}
			if n := b.ConnectionsUsing(Fingerprint(two)); (n == 0) != x.ends {
				t.Errorf("%d of 20 connections are open after the swap, want them closed: %t", n, x.ends)
			}

			_ = in.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
			if _, err := in.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) == x.ends {
				t.Errorf("read after the swap = %v, want a closed connection: %t", err, x.ends)
			}
		}
	})
}

// A connection stays open as long as its secret is still accepted.
func TestSwapKeepsConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)

		if _, err := DialJoin(t.Context(), network, b.Addr(), Fingerprint(secrets[0])); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Listener(ProtoJoin).Accept(); err != nil {
			t.Fatal(err)
		}

		if _, err := a.Dial(t.Context(), ProtoRaft, "b", b.Addr()); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Listener(ProtoRaft).Accept(); err != nil {
			t.Fatal(err)
		}

		if b.ConnectionsUsing(Fingerprint(secrets[0])) != 2 {
			t.Errorf("connections using the only secret = %d, want 2", b.ConnectionsUsing(Fingerprint(secrets[0])))
		}

		if err := b.Swap(append(Secrets{NewSecret()}, secrets...)); err != nil {
			t.Fatal(err)
		}
		if n := b.ConnectionsUsing(Fingerprint(secrets[0])); n != 2 {
			t.Errorf("connections after adding a secret = %d, want 2", n)
		}
	})
}

// Drop closes connections in both directions, also those that were dialed without an ID.
func TestDropClosesIncomingAndOutgoingConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		own := Fingerprint(secrets[0])
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)

		for _, id := range []model.NodeID{"b", ""} {
			if _, err := a.Dial(t.Context(), ProtoPeer, id, b.Addr()); err != nil {
				t.Fatal(err)
			}
			if _, err := b.Listener(ProtoPeer).Accept(); err != nil {
				t.Fatal(err)
			}
		}

		a.Drop("a")
		if a.ConnectionsUsing(own) != 2 || b.ConnectionsUsing(own) != 2 {
			t.Errorf("after dropping an unconnected ID, a has %d connections and b has %d; want 2 each",
				a.ConnectionsUsing(own), b.ConnectionsUsing(own))
		}

		a.Drop("b")
		b.Drop("a")
		if a.ConnectionsUsing(own) != 0 || b.ConnectionsUsing(own) != 0 {
			t.Errorf("after Drop, a has %d connections and b has %d; want none",
				a.ConnectionsUsing(own), b.ConnectionsUsing(own))
		}
	})
}

// A new connection must be unusable if one of its secrets was dropped, or the port was closed, during the handshake.
func TestConnectionFailsIfSecretIsDroppedDuringHandshake(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		before, after := NewSecret(), NewSecret()
		drop := func(a running) { _ = a.Swap(Secrets{after}) }

		for name, x := range map[string]struct {
			own, others Secrets
			late        func(a running)
		}{
			"its own secret":     {Secrets{before, after}, Secrets{after, before}, drop},
			"the other's secret": {Secrets{after, before}, Secrets{before, after}, drop},
			"the port":           {Secrets{after}, Secrets{after}, func(a running) { a.Close() }},
			"nothing":            {Secrets{after, before}, Secrets{after, before}, drop},
		} {
			a, _ := startPort(t, network, "a", x.own, nil)
			b, _ := startPort(t, network, "b", x.others, nil)

			shook := a.trusted()
			raw, err := network.Dial(t.Context(), b.Addr())
			if err != nil {
				t.Fatal(err)
			}

			c := tls.Client(raw, shook.client(ProtoPeer, "b"))
			ctx, cancel := context.WithTimeout(t.Context(), handshakeTimeout)
			if err := c.HandshakeContext(ctx); err != nil {
				t.Fatal(err)
			}
			cancel()

			x.late(a)
			k := a.track(&trackedConn{Conn: c}, shook)
			if _, err := k.Write([]byte("x")); (err == nil) != (name == "nothing") {
				t.Errorf("write after removing %s during the handshake = %v, want success only if nothing was removed", name, err)
			}
		}
	})
}

// The cache of verified certificates must not vouch for another certificate with the same name, or for another usage.
func TestOnlyVerifiedUsesOfACertificateAreCached(t *testing.T) {
	secret := NewSecret()
	own, err := newTrust("a", Secrets{NewSecret(), secret})
	if err != nil {
		t.Fatal(err)
	}

	peerWith := func(secret []byte) tls.ConnectionState {
		issued, err := issue("b", secret)
		if err != nil {
			t.Fatal(err)
		}
		cert, err := x509.ParseCertificate(issued.Certificate[0])
		if err != nil {
			t.Fatal(err)
		}
		return tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}}
	}
	member, stranger := peerWith(secret), peerWith(NewSecret())

	for range 2 {
		if got, err := own.signer(member, x509.ExtKeyUsageClientAuth); got != Fingerprint(secret) {
			t.Errorf("signer of a member's certificate = %q, %v, want %q", got, err, Fingerprint(secret))
		}
		if _, err := own.signer(member, x509.ExtKeyUsageCodeSigning); err == nil {
			t.Error("a member's certificate was accepted for signing code, want only the usages that it lists")
		}
		if _, err := own.signer(stranger, x509.ExtKeyUsageClientAuth); !errors.Is(err, ErrOtherSecret) {
			t.Errorf("signer of a stranger's certificate = %v, want ErrOtherSecret", err)
		}
	}
}
