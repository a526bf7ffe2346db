package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/internal/limits"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// log collects a port's log messages.
type log struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// running is a started port, with a function that stops it.
type running struct {
	*Port
	close func() error
}

// startPort runs a port until the test ends, and returns it with its log.
func startPort(
	t *testing.T, network Network, id model.NodeID, secrets Secrets, admit func(string, model.NodeID) error,
) (running, *log) {
	t.Helper()

	out := &log{}
	p, err := New(
		Config{
			ID:      id,
			Listen:  "127.0.0.1:0",
			Secrets: secrets,
			Network: network,
			Logger:  slog.New(slog.NewTextHandler(out, nil)),
			Admit:   admit,
		},
	)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	end := sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	t.Cleanup(func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	})

	return running{p, end}, out
}

func TestMembersReachEachOtherByProtocol(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)

		for _, proto := range []string{ProtoRaft, ProtoPeer, ProtoGossip} {
			c, err := a.Dial(t.Context(), proto, "b", b.Addr())
			if err != nil {
				t.Fatalf("dialing with the protocol %s failed: %v", proto, err)
			}
			if _, err := c.Write([]byte("hello")); err != nil {
				t.Fatal(err)
			}

			in, err := b.Listener(proto).Accept()
			if err != nil {
				t.Fatal(err)
			}
			if id, ok := PeerID(in); !ok || id != "a" {
				t.Errorf("%s: the peer is %q, want a", proto, id)
			}

			buf := make([]byte, 5)
			if _, err := io.ReadFull(in, buf); err != nil || string(buf) != "hello" {
				t.Errorf("read over %s = %q, %v; want hello", proto, buf, err)
			}

			b.Drop("a")
			if _, err := c.Read(buf); err == nil {
				t.Error("a read from a dropped connection succeeded, want an error")
			}
		}

		if _, err := a.Dial(t.Context(), ProtoPeer, "c", b.Addr()); !errors.Is(err, errOtherNode) {
			t.Errorf("dialing node c at the address of b = %v, want errOtherNode", err)
		}
	})
}

func TestOtherSecretIsRefusedAndLogged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		p, out := startPort(t, network, "a", Secrets{NewSecret()}, nil)
		other, _ := startPort(t, network, "x", Secrets{NewSecret()}, nil)

		for range 3 {
			if c, err := other.Dial(t.Context(), ProtoPeer, "a", p.Addr()); err == nil {
				t.Error("a node with a wrong secret could connect, want it refused")
				_ = c.Close()
			}

			raw, err := network.Dial(t.Context(), p.Addr())
			if err != nil {
				t.Fatal(err)
			}
			c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{ProtoPeer}})
			if err := c.Handshake(); err == nil {
				if _, err = c.Read(make([]byte, 1)); err == nil {
					t.Error("a client without a certificate could read from the peer port, want it refused")
				}
			}
			_ = c.Close()
		}

		// Close the port first, which waits for all handshakes, so that the log is complete.
		if err := p.close(); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(out.String(), "refused a connection"); n != 1 {
			t.Errorf("the refusals were logged %d times, want once: %s", n, out)
		}
	})
}

// A stranger's certificates are refused before they are parsed, which takes much memory if they are large.
func TestLargeCertificatesAreNotParsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		p, out := startPort(t, network, "a", Secrets{NewSecret()}, nil)

		large, err := issue("x", NewSecret())
		if err != nil {
			t.Fatal(err)
		}
		for range 8 {
			large.Certificate = append(large.Certificate, large.Certificate...)
		}

		raw, err := network.Dial(t.Context(), p.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = raw.Close() }()
		_ = tls.Client(raw, &tls.Config{
			InsecureSkipVerify: true, NextProtos: []string{ProtoPeer}, Certificates: []tls.Certificate{large},
		}).Handshake()

		wait.Until(t, 20*time.Second, "the refusal", func() error {
			if said := out.String(); !strings.Contains(said, limits.ErrHandshake.Error()) {
				return fmt.Errorf("the log says %q, want a handshake error", said)
			}
			return nil
		})
	})
}

func TestJoinChecksTheClusterFingerprint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret(), NewSecret()}
		p, _ := startPort(t, network, "a", secrets, nil)

		c, err := DialJoin(t.Context(), network, p.Addr(), Fingerprint(secrets[0]))
		if err != nil {
			t.Fatal(err)
		}

		in, err := p.Listener(ProtoJoin).Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := PeerID(in); ok {
			t.Error("a join connection has a peer ID, want none")
		}
		_ = c.Close()

		if _, err := DialJoin(t.Context(), network, p.Addr(), Fingerprint(NewSecret())); err == nil {
			t.Error("DialJoin with another cluster's fingerprint succeeded, want an error")
		}
	})
}

func TestNodesConnectWithSecretsInEitherOrder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		before, after := NewSecret(), NewSecret()
		a, _ := startPort(t, network, "a", Secrets{before, after}, nil)
		b, _ := startPort(t, network, "b", Secrets{after, before}, nil)
		for _, pair := range [][2]running{{a, b}, {b, a}} {
			if _, err := pair[0].Dial(t.Context(), ProtoPeer, "", pair[1].Addr()); err != nil {
				t.Error(err)
			}
		}
	})
}

// Secrets change while the port runs. Connections under a dropped secret are closed on both sides, and no new ones
// open.
func TestSwapClosesOnlyConnectionsOfDroppedSecrets(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		before, after := NewSecret(), NewSecret()
		a, _ := startPort(t, network, "a", Secrets{before}, nil)
		b, _ := startPort(t, network, "b", Secrets{before}, nil)
		late, _ := startPort(t, network, "late", Secrets{before}, nil)

		meet := func(proto string) (out, in net.Conn) {
			t.Helper()

			out, err := a.Dial(t.Context(), proto, "b", b.Addr())
			if err != nil {
				t.Fatal(err)
			}
			if in, err = b.Listener(proto).Accept(); err != nil {
				t.Fatal(err)
			}
			return out, in
		}

		swap := func(p running, s Secrets) {
			t.Helper()

			if err := p.Swap(s); err != nil {
				t.Fatal(err)
			}
		}

		out, in := meet(ProtoPeer)
		raftOut, raftIn := meet(ProtoRaft)
		for _, s := range []Secrets{{before, after}, {after, before}} {
			swap(a, s)
			swap(b, s)
			if !lives(out, in) || !lives(raftOut, raftIn) {
				t.Fatal("a connection was closed although its secret is still accepted")
			}
		}

		a.Renew(ProtoRaft)
		if lives(raftOut, raftIn) || !lives(out, in) {
			t.Error("Renew(ProtoRaft) kept the Raft connection or closed the peer connection, want only the Raft one closed")
		}

		old := Fingerprint(before)
		if a.ConnectionsUsing(old) != 1 {
			t.Errorf("connections using the old secret = %d, want 1", a.ConnectionsUsing(old))
		}

		swap(a, Secrets{after})
		if lives(out, in) || a.ConnectionsUsing(old) != 0 {
			t.Error("a connection is still open after its secret was dropped, want it closed")
		}

		// Connect again while a has only the new secret, and b still accepts both secrets.
		fresh, freshIn := meet(ProtoPeer)
		swap(b, Secrets{after})
		if !lives(fresh, freshIn) {
			t.Error("dropping the old secret closed a connection that uses the new one, want it to stay open")
		}

		if c, err := late.Dial(t.Context(), ProtoPeer, "b", b.Addr()); err == nil {
			if _, err := c.Read(make([]byte, 1)); err == nil {
				t.Error("a node with only the dropped secret could connect, want it refused")
			}
		}
		if _, err := b.Dial(t.Context(), ProtoPeer, "late", late.Addr()); !errors.Is(err, ErrOtherSecret) {
			t.Errorf("dialing a node with only the old secret = %v, want ErrOtherSecret", err)
		}

		if err := a.Swap(nil); err == nil {
			t.Error("Swap without any secret succeeded, want an error")
		}
	})
}

func TestAdmitCanRefuseASingleProtocol(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, func(proto string, id model.NodeID) error {
			if proto == ProtoRaft {
				return errors.New("not in the configuration")
			}
			return nil
		})

		c, err := a.Dial(t.Context(), ProtoRaft, "b", b.Addr())
		if err == nil {
			if _, err = c.Read(make([]byte, 1)); err == nil {
				t.Error("a Raft connection works although Admit refused it")
			}
		}

		if _, err := a.Dial(t.Context(), ProtoPeer, "b", b.Addr()); err != nil {
			t.Error(err)
		}
	})
}

// A connection that sends nothing doesn't block others.
func TestSilentHandshakeBlocksNoOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)
		for range 2 * maxHandshakes {
			c, err := network.Dial(t.Context(), b.Addr())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
		}
		if _, err := a.Dial(t.Context(), ProtoPeer, "b", b.Addr()); err != nil {
			t.Error(err)
		}
	})
}

func TestSaveAndLoadSecrets(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	secrets := Secrets{NewSecret(), NewSecret()}
	if err := SaveSecrets(path, secrets); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode of the secret file = %v, %v; want 0600", info.Mode(), err)
	}
	got, err := LoadSecrets(path)
	if err != nil || len(got) != 2 || !bytes.Equal(got[1], secrets[1]) {
		t.Errorf("LoadSecrets = %v, %v; want the two saved secrets", got, err)
	}

	link := filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.Chmod(path, 0o640), os.Symlink(path, link)); err != nil {
		t.Fatal(err)
	}
	if err := SaveSecrets(link, secrets[:1]); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Lstat(link); err != nil || info.Mode().Type() != os.ModeSymlink {
		t.Errorf("mode of the link after saving = %v, %v; want it still a symlink", info.Mode(), err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("mode of the file after saving = %v, %v; want it still 0640", info.Mode(), err)
	}
	if got, err := LoadSecrets(path); err != nil || len(got) != 1 {
		t.Errorf("LoadSecrets after saving through the link = %v, %v; want one secret", got, err)
	}

	prints := secrets.Fingerprints()
	if found, ok := secrets.Find(prints[1]); !ok || !bytes.Equal(found, secrets[1]) {
		t.Error("Find with the second secret's fingerprint didn't return that secret, want it found")
	}
	if _, ok := secrets.Find("other"); ok {
		t.Error("Find with an unknown fingerprint returned a secret, want none")
	}

	for text, want := range map[string]int{
		"# ours\n\n  MDEyMzQ1Njc4OWFiY2RlZg==\r\n#\nMDEyMzQ1Njc4OWFiY2RlZmc=": 2, "MDEyMzQ1Njc4OWFiY2RlZg==": 1,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := LoadSecrets(path); err != nil || len(got) != want {
			t.Errorf("loading %q returned %d secrets, %v; want %d", text, len(got), err, want)
		}
	}

	if err := SaveSecrets(filepath.Join(t.TempDir(), "none", "secret"), secrets); err == nil {
		t.Error("SaveSecrets into a missing directory succeeded, want an error")
	}
	if _, err := LoadSecrets(filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("loading a missing file = %v, want os.ErrNotExist", err)
	}

	for _, bad := range []string{
		"", "# nothing\n", "not base64!\n", "c2hvcnQ=\n", "MDEyMzQ1Njc4OWFiY2Rl\n", "MDEyMzQ1Njc4OWFiY2RlZg==!\n",
	} {
		if err := os.WriteFile(path, []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadSecrets(path); err == nil {
			t.Errorf("loading the invalid file %q succeeded, want an error", bad)
		}
	}
}

// fromIP wraps a connection to report ip as its remote address.
type fromIP struct {
	net.Conn
	ip string
}

func (c fromIP) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

// A flood of handshakes from many addresses of one IPv6 network must not evict a handshake from another network,
// because a single machine can use all those addresses.
func TestHandshakesAreCountedByNetwork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		p, _ := startPort(t, network, "a", Secrets{NewSecret()}, nil)

		admit := func(ip string) net.Conn {
			conn, _ := net.Pipe()
			if lease, err := p.admitHandshake(fromIP{conn, ip}); err == nil {
				t.Cleanup(lease.Release)
			}
			return conn
		}

		member := admit("2001:db8:1::1")
		for i := range 2 * maxHandshakes {
			admit(fmt.Sprintf("2001:db8:2::%x", i))
		}
		if err := member.SetDeadline(time.Time{}); err != nil {
			t.Errorf("the member's connection was closed by a flood from another network (%v), want it to stay open", err)
		}
	})
}
