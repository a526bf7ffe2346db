package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// tryHandshake connects by TLS with the given client certificate and ALPN protocols. It returns the error of the
// handshake or of the first read.
func tryHandshake(t *testing.T, network Network, address string, cert *tls.Certificate, protos []string) error {
	t.Helper()
	raw, err := network.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	cfg := &tls.Config{InsecureSkipVerify: true, NextProtos: protos}
	if cert != nil {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}
	c := tls.Client(raw, cfg)
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	if err := c.Handshake(); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1)) // in TLS 1.3 the client's handshake ends before the server refuses
	return err
}

// A node without the secret gets no connection on any protocol. A member gets none on unknown protocols.
func TestNonMembersAreRefusedOnEveryProtocol(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		var admitted atomic.Int64
		b, _ := startPort(t, network, "b", secrets, func(string, model.NodeID) error { admitted.Add(1); return nil })

		issued := func(secrets Secrets) *tls.Certificate {
			t.Helper()

			trust, err := newTrust("a", secrets)
			if err != nil {
				t.Fatal(err)
			}
			return &trust.cert
		}

		member, other := issued(secrets), issued(Secrets{NewSecret()})
		posing := &tls.Certificate{
			Certificate: append(append([][]byte{}, other.Certificate[0]), member.Certificate[1]),
			PrivateKey:  other.PrivateKey,
		} // a foreign leaf certificate, followed by this cluster's CA

		for name, cert := range map[string]*tls.Certificate{
			"nothing": nil, "another cluster's certificate": other, "another's with our CA": posing,
		} {
			for _, protos := range [][]string{{ProtoRaft}, {ProtoPeer}, {ProtoGossip}, nil, {"none"}, {"h2"}, {ProtoJoin,
				ProtoPeer}, {ProtoPeer, ProtoJoin}, {ProtoJoin, "none"}} {
				if err := tryHandshake(t, network, b.Addr(), cert, protos); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("handshake with %s for the protocols %v = %v, want a refusal", name, protos, err)
				}
			}
		}

		for _, protos := range [][]string{nil, {"none"}, {"h2", "http/1.1"}} {
			if err := tryHandshake(t, network, b.Addr(), member, protos); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("member's handshake for the unknown protocols %v = %v, want a refusal", protos, err)
			}
		}

		if n := admitted.Load(); n != 0 {
			t.Errorf("Admit was called %d times, want 0", n)
		}
		for proto, l := range b.listeners {
			if n := len(l.conns); n != 0 {
				t.Errorf("%d connections wait for %q, want 0", n, proto)
			}
		}

		_ = b.close()
		if n := len(b.conns); n != 0 {
			t.Errorf("the closed port tracks %d connections, want 0", n)
		}
	})
}

// Thousands of incomplete handshakes use a bounded number of goroutines, and members still connect.
func TestMembersConnectDespiteThousandsOfHalfOpenHandshakes(t *testing.T) {
	bubble.Serial(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)
		go func() {
			for in, err := b.Listener(ProtoPeer).Accept(); err == nil; in, err = b.Listener(ProtoPeer).Accept() {
				_ = in.Close()
			}
		}()

		before := runtime.NumGoroutine()
		slowest, most := time.Duration(0), 0
		for i := range 5000 {
			c, err := network.Dial(t.Context(), b.Addr())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
			// Send an incomplete ClientHello. Ignore errors, because the port closes excess connections.
			_, _ = io.WriteString(c, "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03half")

			if i%250 != 0 {
				continue
			}

			begun := time.Now()
			// Retry the member's connection, because the flood of handshakes may evict it.
			wait.Until(t, time.Minute, "a member connects", func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				c, err := a.Dial(ctx, ProtoPeer, "b", b.Addr())
				if err != nil {
					return err
				}
				defer func() { _ = c.Close() }()

				// EOF means that the server accepted and closed the connection. Any other error means that it was evicted.
				if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
					return fmt.Errorf("the connection broke: %w", err)
				}
				return nil
			})

			slowest, most = max(slowest, time.Since(begun)), max(most, runtime.NumGoroutine()-before)
		}

		t.Logf("%d goroutines more; the slowest member took %v", most, slowest)
		if most > 4*maxHandshakes {
			t.Errorf("the handshakes added %d goroutines, want at most %d", most, 4*maxHandshakes)
		}
	})
}
