package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/testca"
)

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

func seed(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// caFromSeed returns the CA for a seed that repeats the byte b.
func caFromSeed(t *testing.T, b byte) *CA {
	t.Helper()
	a, err := NewCA(seed(b))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// dial performs a TLS handshake between a server that uses c and a client that trusts only the CA a. It returns the
// certificate that the server presented.
func dial(t *testing.T, c *Certificate, a *CA, name string) (*x509.Certificate, error) {
	t.Helper()

	lan := faultnet.New().Of("test")
	lis, err := lan.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lis.Close() }()

	done := make(chan struct{})
	go func() {
		defer close(done)
		conn, err := lis.Accept()
		if err == nil {
			_ = tls.Server(conn, c.TLS()).Handshake()
			_ = conn.Close()
		}
	}()

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(a.PEM()) {
		t.Fatal("the CA's PEM data couldn't be parsed, want a valid certificate")
	}

	raw, err := lan.Dial(t.Context(), lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()

	conn := tls.Client(raw, &tls.Config{RootCAs: roots, ServerName: name})
	err = conn.Handshake()
	<-done
	if err != nil {
		return nil, err
	}

	return conn.ConnectionState().PeerCertificates[0], nil
}

// Every node derives the same CA from the same secret, so a client that trusts one node trusts all.
func TestCAIsTheSameOnAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		one, two, other := caFromSeed(t, 1), caFromSeed(t, 1), caFromSeed(t, 2)
		if !bytes.Equal(one.PEM(), two.PEM()) || bytes.Equal(one.PEM(), other.PEM()) {
			t.Error("equal secrets gave different CAs, or different secrets the same CA")
		}

		c, err := FromCA(func() (*CA, error) { return two, nil }, func() []string {
			return []string{"registry.lan", "127.0.0.1"}
		}, time.Now, discardLogger())
		if err != nil {
			t.Fatal(err)
		}

		for _, name := range []string{"registry.lan", "127.0.0.1"} {
			if _, err := dial(t, c, one, name); err != nil {
				t.Errorf("the handshake for %s with another node's CA failed: %v", name, err)
			}
		}

		if _, err := dial(t, c, other, "registry.lan"); err == nil {
			t.Error("the handshake succeeded although the client trusts only another cluster's CA")
		}
		if _, err := dial(t, c, one, "elsewhere.lan"); err == nil {
			t.Error("the certificate was accepted for a name that it wasn't issued for")
		}
	})
}

// During a CA rotation, a client accepts the server's certificate if it trusts the new CA or any previous one. Once the
// previous CAs are dropped, it must trust the new CA. Trusting an unrelated CA never suffices.
func TestOldCAsWorkUntilTheRotationEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		old, older := caFromSeed(t, 1), caFromSeed(t, 2)
		next, err := NewCA(seed(3), seed(1), seed(2))
		if err != nil {
			t.Fatal(err)
		}

		twin, err := NewCA(seed(3), seed(1), seed(2))
		if err != nil || !bytes.Equal(bytes.Join(next.crossSigned, nil), bytes.Join(twin.crossSigned, nil)) {
			t.Errorf("the same seeds gave different cross-signed certificates (error: %v), want identical ones", err)
		}
		if !bytes.Equal(next.PEM(), caFromSeed(t, 3).PEM()) {
			t.Error("adding previous CAs changed the new CA's certificate, want it to depend only on its own seed")
		}

		c, err := FromCA(func() (*CA, error) { return next, nil }, func() []string {
			return []string{"a.lan"}
		}, time.Now, discardLogger())
		if err != nil {
			t.Fatal(err)
		}

		for name, a := range map[string]*CA{"old": old, "older": older, "new": next} {
			if _, err := dial(t, c, a, "a.lan"); err != nil {
				t.Errorf("the handshake of a client that trusts only the %s CA failed: %v", name, err)
			}
		}
		if _, err := dial(t, c, caFromSeed(t, 4), "a.lan"); err == nil {
			t.Error("the handshake succeeded although the client trusts only an unrelated CA")
		}

		last := c.Current().Certificate[len(c.Current().Certificate)-1]
		if !bytes.Equal(last, next.cert.Raw) {
			t.Error("the chain doesn't end with the new CA")
		}

		next = caFromSeed(t, 3)
		c.Refresh()
		if _, err := dial(t, c, old, "a.lan"); err == nil {
			t.Error("a client that trusts only the old CA connected after that CA was dropped, want an error")
		}
	})
}

func TestCARejectsInvalidInput(t *testing.T) {
	for _, seeds := range [][][]byte{{seed(1)[1:]}, {nil}, {seed(1), seed(2)[1:]}} {
		if _, err := NewCA(seeds[0], seeds[1:]...); err == nil {
			t.Errorf("NewCA accepted a seed that is too short: %x", seeds)
		}
	}
	if _, err := caFromSeed(t, 1).Issue(nil, time.Now()); err == nil {
		t.Error("Issue accepted an empty list of hosts, want an error")
	}
	none := func() (*CA, error) { return nil, errors.New("no secret yet") }
	if c, err := FromCA(none, func() []string { return []string{"a.lan"} }, time.Now, discardLogger()); err == nil {
		t.Errorf("FromCA without a CA = %v, want an error", c)
	}
}

func TestCertificateIsRenewed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		at := &clock{at: time.Now()}
		hosts, by := []string{"a.lan"}, caFromSeed(t, 1)
		c, err := FromCA(func() (*CA, error) { return by, nil }, func() []string { return hosts }, at.now, discardLogger())
		if err != nil {
			t.Fatal(err)
		}

		first := c.Current()
		c.Refresh()
		if c.Current() != first {
			t.Error("Refresh replaced a certificate that is still valid, want it kept")
		}

		at.pass(certificateLifetime - renewBeforeExpiry + time.Hour)
		c.Refresh()
		renewed := c.Current()
		if renewed == first || !renewed.Leaf.NotAfter.After(first.Leaf.NotAfter) {
			t.Error("the certificate wasn't renewed before its expiry")
		}

		hosts = []string{"a.lan", "b.lan"}
		c.Refresh()
		if c.Current() == renewed || c.Current().Leaf.VerifyHostname("b.lan") != nil {
			t.Error("after the host b.lan was added, Refresh issued no certificate for it, want a new certificate")
		}

		by = caFromSeed(t, 2)
		// Go back to today, because the TLS client uses the real time.
		at.pass(renewBeforeExpiry - certificateLifetime - time.Hour)
		c.Refresh()
		if _, err := dial(t, c, by, "b.lan"); err != nil {
			t.Errorf("the handshake with the new CA failed after the secret changed: %v", err)
		}
	})
}

// If a node's clock was wrong when it made its certificate, it makes a valid one once the clock is right.
func TestCertificateIsReissuedAfterTheClockIsCorrected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, wrong := range []time.Duration{
			-30 * 365 * 24 * time.Hour, -12 * time.Hour, 12 * time.Hour, 2 * certificateLifetime,
		} {
			at := &clock{at: time.Now().Add(wrong)}
			by := caFromSeed(t, 1)
			c, err := FromCA(func() (*CA, error) { return by, nil }, func() []string {
				return []string{"a.lan"}
			}, at.now, discardLogger())
			if err != nil {
				t.Fatal(err)
			}

			at.pass(-wrong)
			c.Refresh()
			if _, err := dial(t, c, by, "a.lan"); err != nil || c.Fault() != nil {
				t.Errorf("after correcting a clock that was off by %s: handshake = %v, Fault = %v, want no errors",
					wrong, err, c.Fault())
			}
		}
	})
}

// writePair writes a certificate and its key to dir, and returns their paths.
func writePair(t *testing.T, dir string, c *tls.Certificate) (cert, key string) {
	t.Helper()
	cert, key = filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	der, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	for path, block := range map[string]*pem.Block{
		cert: {Type: "CERTIFICATE", Bytes: c.Certificate[0]}, key: {Type: "PRIVATE KEY", Bytes: der},
	} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return cert, key
}

// New certificate files are loaded. If they are broken, this is reported and the old certificate stays in use. Missing
// files at the start are an error.
func TestFilesAreReloaded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, dir := caFromSeed(t, 1), t.TempDir()
		if _, err := FromFiles(filepath.Join(dir, "no"), filepath.Join(dir, "no"), time.Now, discardLogger()); err == nil {
			t.Error("FromFiles succeeded although the files don't exist, want an error")
		}

		empty := filepath.Join(dir, "empty")
		if err := os.WriteFile(empty, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := FromFiles(empty, empty, time.Now, discardLogger()); err == nil {
			t.Error("FromFiles succeeded although the files are empty, want an error")
		}

		first, err := a.Issue([]string{"a.lan"}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		cert, key := writePair(t, dir, first)

		var said strings.Builder
		c, err := FromFiles(cert, key, time.Now, slog.New(slog.NewTextHandler(&said, nil)))
		if err != nil {
			t.Fatal(err)
		}

		c.Refresh()
		if said.Len() != 0 {
			t.Errorf("log after refreshing unchanged files = %s, want it empty", said.String())
		}

		if err := os.WriteFile(key, []byte("broken"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Refresh()
		c.Refresh()
		if c.Fault() == nil || strings.Count(said.String(), "is unusable") != 1 {
			t.Errorf("log after loading a broken key twice = %q, Fault = %v, want one warning and an error",
				said.String(), c.Fault())
		}
		if _, err := dial(t, c, a, "a.lan"); err != nil {
			t.Errorf("handshake after the files became invalid = %v, want success with the old certificate", err)
		}

		second, err := a.Issue([]string{"b.lan"}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		writePair(t, dir, second)
		c.Refresh()
		if _, err := dial(t, c, a, "b.lan"); err != nil || c.Fault() != nil || !c.Covers("b.lan") || c.Covers("a.lan") {
			t.Errorf("with new files, handshake = %v and Fault = %v; want no errors, and a certificate for b.lan only",
				err, c.Fault())
		}

		c.Refresh()
		if strings.Count(said.String(), "loaded a new") != 1 || strings.Count(said.String(), "\n") != 3 {
			t.Errorf("the log after two changes: %q, want one warning and two lines about the new certificate", said.String())
		}
		if !strings.Contains(said.String(), "names=a.lan\n") {
			t.Errorf("the log after two changes: %q, want it to name a.lan as dropped", said.String())
		}
	})
}

// Reloading keeps a valid certificate if the new one has expired, isn't valid yet, or doesn't match its key. A
// certificate that isn't valid yet is adopted once it becomes valid. At startup, even an expired certificate is used,
// because there is no alternative.
func TestUnusableFilesDontReplaceAValidCertificate(t *testing.T) {
	a, dir, at := caFromSeed(t, 1), t.TempDir(), &clock{at: time.Now()}
	issue := func(host string, when time.Duration) *tls.Certificate {
		t.Helper()

		c, err := a.Issue([]string{host}, time.Now().Add(when))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}

	cert, key := writePair(t, dir, issue("good.lan", 0))
	c, err := FromFiles(cert, key, at.now, discardLogger())
	if err != nil {
		t.Fatal(err)
	}

	over, early, strange := issue("over.lan", -2*certificateLifetime), issue("early.lan", 48*time.Hour),
		issue("strange.lan", 0)
	strange.PrivateKey = early.PrivateKey
	for name, bad := range map[string]*tls.Certificate{
		"expired at": over, "does not match": strange, "is not valid before": early,
	} {
		writePair(t, dir, bad)
		for range 2 {
			c.Refresh()
			if err := c.Fault(); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("Fault = %v, want it to contain %q", err, name)
			}
			if c.Current().Leaf.VerifyHostname("good.lan") != nil {
				t.Errorf("an unusable certificate (%s) replaced the valid one", name)
			}
		}
	}

	writePair(t, dir, early)
	at.pass(72 * time.Hour)
	if c.Refresh(); c.Fault() != nil || c.Current().Leaf.VerifyHostname("early.lan") != nil {
		t.Errorf("the new certificate isn't in use although it has become valid (Fault = %v)", c.Fault())
	}

	at.pass(2 * certificateLifetime)
	if c.Refresh(); c.Fault() == nil {
		t.Error("Fault = nil although the certificate in use has expired")
	}

	writePair(t, dir, over)
	if c, err = FromFiles(cert, key, at.now, discardLogger()); err != nil || c.Fault() == nil {
		t.Errorf("FromFiles with an expired certificate = %v, want it to succeed and Fault to report the expiry", err)
	}
}

func TestCertificateWithoutNamesReplacesOnlyAnotherOne(t *testing.T) {
	ca := testca.NewCA("test", time.Hour)
	dir := t.TempDir()

	for _, step := range []struct {
		before   []string
		replaces bool
	}{{before: []string{"a.lan"}}, {replaces: true}} {
		cert, key := writePair(t, dir, ca.Sign(&x509.Certificate{DNSNames: step.before}).TLS())
		c, err := FromFiles(cert, key, time.Now, discardLogger())
		if err != nil {
			t.Fatal(err)
		}

		nameless := ca.Sign(&x509.Certificate{Subject: pkix.Name{CommonName: "a.lan"}})
		writePair(t, dir, nameless.TLS())
		c.Refresh()

		replaces := c.Current().Leaf.Equal(nameless.Certificate)
		if replaces != step.replaces || !errors.Is(c.Fault(), errNoNames) {
			t.Errorf("a certificate without names replaces one for %q: %t, with Fault = %v; want %t and errNoNames",
				step.before, replaces, c.Fault(), step.replaces)
		}
	}
}

// clock is a fake clock that moves only when the test changes it.
type clock struct{ at time.Time }

func (c *clock) now() time.Time { return c.at }

func (c *clock) pass(d time.Duration) { c.at = c.at.Add(d) }
