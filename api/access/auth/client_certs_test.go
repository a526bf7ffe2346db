package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/limits"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/testca"
)

// issueClientCert returns a client's certificate that expires after life.
func issueClientCert(by *testca.Pair, subject pkix.Name, life time.Duration) *testca.Pair {
	return by.Sign(&x509.Certificate{Subject: subject, NotAfter: time.Now().Add(life)})
}

// verifierFor writes a CA bundle to a file, and returns a verifier for it and the file's path.
func verifierFor(t testing.TB, bundle string) (*ClientCertVerifier, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "clients.crt")
	if err := os.WriteFile(path, []byte(bundle), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := ClientsFromFile(path, discardLogger())
	if err != nil {
		t.Fatal(err)
	}
	return c, path
}

// A login expires as soon as any certificate of its chain does.
func TestLoginExpiresWithItsChain(t *testing.T) {
	root := testca.NewCA("root", 10*time.Hour)
	between := root.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "between"}, NotAfter: time.Now().Add(2 * time.Hour), IsCA: true,
		BasicConstraintsValid: true,
	})
	leaf := issueClientCert(between, pkix.Name{CommonName: "alice"}, 5*time.Hour)
	c, _ := verifierFor(t, root.PEM())
	chain := []*x509.Certificate{leaf.Certificate, between.Certificate}

	if _, _, err := c.Verify(t.Context(), chain[:1], "", time.Now()); !errors.Is(err, ErrCertificate) {
		t.Errorf("Verify without the intermediate CA: %v, want ErrCertificate", err)
	}

	for range 2 {
		if name, until, err := c.Verify(t.Context(), chain, "", time.Now()); name != "alice" ||
			!until.Equal(between.NotAfter) || err != nil {
			t.Errorf("Verify = %q until %v, %v; want alice until %v", name, until, err, between.NotAfter)
		}
	}

	if _, _, err := c.Verify(t.Context(), chain, "", time.Now().Add(3*time.Hour)); !errors.Is(err, ErrCertificate) ||
		!strings.Contains(err.Error(), "an intermediate CA") {
		t.Errorf("Verify after the intermediate CA expired: %v, want an ErrCertificate that blames that CA", err)
	}

	for len(chain) < maxChainLength {
		chain = append(chain, between.Certificate)
	}
	if _, _, err := c.Verify(t.Context(), chain, "", time.Now()); err != nil {
		t.Errorf("Verify with the maximum number of certificates: %v, want success", err)
	}

	if _, _, err := c.Verify(t.Context(), append(chain, between.Certificate), "", time.Now()); !errors.Is(err,
		ErrCertificate) {
		t.Errorf("Verify of a chain that is too long = %v, want ErrCertificate", err)
	}

	if _, _, err := c.Verify(t.Context(), nil, "", time.Now()); !errors.Is(err, ErrCertificate) {
		t.Errorf("Verify of an empty chain = %v, want ErrCertificate", err)
	}
}

// A certificate is accepted only during its validity. The error says whether it has expired or isn't valid yet.
func TestCertificatesAreAcceptedOnlyWhileValid(t *testing.T) {
	root := testca.NewCA("root", 2*time.Hour)
	leaf := issueClientCert(root, pkix.Name{CommonName: "alice"}, time.Hour)
	c, _ := verifierFor(t, root.PEM())
	begins := leaf.NotBefore
	for _, x := range []struct {
		at   time.Time
		want string
	}{
		{begins.Add(-certRejectionTTL), "not valid before"}, {begins, ""}, {leaf.NotAfter, ""},
		{leaf.NotAfter.Add(time.Second), "certificate expired at"},
	} {
		_, _, err := c.Verify(t.Context(), []*x509.Certificate{leaf.Certificate}, "", x.at)
		if x.want == "" && err != nil ||
			x.want != "" && (!errors.Is(err, ErrCertificate) || !strings.Contains(err.Error(), x.want)) {
			t.Errorf("Verify %s after NotBefore = %v, want the error text %q (empty for success)", x.at.Sub(begins), err, x.want)
		}
	}
}

// Only the common name identifies the caller. Without exactly one valid common name, a certificate is refused.
func TestOnlyTheCommonNameCounts(t *testing.T) {
	root := testca.NewCA("root", time.Hour)
	c, _ := verifierFor(t, root.PEM())

	for _, x := range []struct {
		subject pkix.Name
		want    string
	}{
		{pkix.Name{CommonName: "alice", Organization: []string{"bob"}, OrganizationalUnit: []string{"carol"}}, "alice"},
		{pkix.Name{Organization: []string{"alice"}}, ""}, {pkix.Name{}, ""}, {pkix.Name{CommonName: "al ice"}, ""},
		{pkix.Name{CommonName: Anonymous}, ""},
		{pkix.Name{CommonName: "alice", ExtraNames: []pkix.AttributeTypeAndValue{
			{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: "root"}, {Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: "alice"},
		}}, ""},
	} {
		leaf := issueClientCert(root, x.subject, time.Hour)
		if name, _, err := c.Verify(t.Context(), []*x509.Certificate{leaf.Certificate}, "", time.Now()); name != x.want ||
			(err == nil) != (x.want != "") {
			t.Errorf("Verify of the subject %s = %q, %v, want the name %q (empty for an error)", leaf.Subject, name, err, x.want)
		}
	}
}

// A file that isn't a valid list of CAs is rejected as a whole, and the error names the file.
func TestInvalidCABundlesAreRejected(t *testing.T) {
	one, two := testca.NewCA("one", time.Hour), testca.NewCA("two", time.Hour)
	client := issueClientCert(one, pkix.Name{CommonName: "alice"}, time.Hour)
	c, path := verifierFor(t, "A comment.\n"+one.PEM()+"Another.\n"+two.PEM()+"\n")
	if c.Fault() != nil {
		t.Errorf("Fault with a valid bundle = %v, want nil", c.Fault())
	}

	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: one.Raw}))
	for name, bad := range map[string]string{
		"nothing": "", "a client's": client.PEM(), "a key": one.PEM() + key, "cut off": one.PEM() + two.PEM()[:100],
		"no DER": strings.Replace(one.PEM(), "MII", "AAA", 1),
	} {
		if err := os.WriteFile(path, []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ClientsFromFile(path, discardLogger()); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("loading an invalid bundle (%s) = %v, want an error that names the file", name, err)
		}

		before := c.Current()
		c.Refresh()
		if c.Fault() == nil || c.Current() != before {
			t.Errorf("Fault after reloading an invalid bundle (%s) = %v, want an error, with the old CAs still in use",
				name, c.Fault())
		}
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if c.Refresh(); c.Fault() == nil || c.Current() == nil {
		t.Errorf("Fault after the file was removed = %v, want an error, with the old CAs still in use", c.Fault())
	}
	if _, err := ClientsFromFile(path, discardLogger()); err == nil {
		t.Error("ClientsFromFile accepted a missing file, want an error")
	}

	if err := os.WriteFile(path, []byte(two.PEM()), 0o600); err != nil {
		t.Fatal(err)
	}
	if c.Refresh(); c.Fault() != nil {
		t.Errorf("Fault after the bundle was repaired = %v, want nil", c.Fault())
	}
	if _, _, err := c.Verify(t.Context(), []*x509.Certificate{client.Certificate}, "", time.Now()); err == nil {
		t.Error("Verify accepted a certificate whose CA was removed from the file, want an error")
	}

	if err := os.Rename(path, path+".away"); err != nil {
		t.Fatal(err)
	}
	c.Refresh()
	if err := os.Rename(path+".away", path); err != nil {
		t.Fatal(err)
	}
	if c.Refresh(); c.Fault() != nil {
		t.Errorf("Fault after the file is back = %v, want nil", c.Fault())
	}
}

// The verifier's Ends method returns the earliest expiry time in the CA bundle. Refresh doesn't reload an unchanged
// bundle.
func TestValidCABundleReportsExpiryAndIsNotReloaded(t *testing.T) {
	long, short := testca.NewCA("long", 2*time.Hour), testca.NewCA("short", time.Hour)
	text := long.PEM() + short.PEM() + long.PEM()
	c, _ := verifierFor(t, text)
	if !c.Ends().Equal(short.NotAfter) {
		t.Errorf("Ends = %v, want the earliest expiry time, %v", c.Ends(), short.NotAfter)
	}
	before := c.Current()
	if c.Refresh(); c.Current() != before {
		t.Error("Refresh reloaded an unchanged CA file, want it to keep the CAs and the cache of verified certificates")
	}
}

// Anyone can send chains that take a tenth of a second to verify, so the number of concurrent checks is limited.
func TestCertificateChecksAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		root := testca.NewCA("root", 2*time.Hour)
		c, _ := verifierFor(t, root.PEM())
		check := func(name string) error {
			leaf := issueClientCert(root, pkix.Name{CommonName: name}, time.Hour)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			_, _, err := c.Verify(ctx, []*x509.Certificate{leaf.Certificate}, "192.0.2.1", time.Now())
			return err
		}

		var held []*limits.Permit
		for i := range c.checks.Size {
			lease, err := c.checks.Acquire(t.Context(), fmt.Sprint(i), 1, nil)
			if err != nil {
				t.Fatal(err)
			}
			held = append(held, lease)
		}

		if err := check("alice"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Verify while all slots are taken = %v, want a timeout", err)
		}

		for _, lease := range held {
			lease.Release()
		}
		leaf := issueClientCert(root, pkix.Name{CommonName: "alice"}, time.Hour)
		if _, _, err := c.Verify(t.Context(), []*x509.Certificate{leaf.Certificate}, "192.0.2.1", time.Now()); err != nil {
			t.Errorf("Verify after the slots were released = %v, want success", err)
		}
	})
}

// A certificate with too many extensions is refused, because tiny extensions take ninety times their size in memory
// once they are parsed.
func TestManyExtensionsAreRefused(t *testing.T) {
	root := testca.NewCA("root", time.Hour)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "alice"}}
	for i := range maxEntries {
		template.ExtraExtensions = append(template.ExtraExtensions, pkix.Extension{Id: asn1.ObjectIdentifier{1, 2, 3 + i}})
	}
	shown := tls.ConnectionState{PeerCertificates: []*x509.Certificate{root.Sign(template).Certificate}}
	if err := checkSize(shown); err == nil {
		t.Error("checkSize accepted a certificate with too many extensions, want an error")
	}
}

func BenchmarkClientCertificate(b *testing.B) {
	root := testca.NewCA("root", time.Hour)
	leaf := issueClientCert(root, pkix.Name{CommonName: "alice"}, time.Hour)
	c, _ := verifierFor(b, root.PEM())
	now := time.Now()
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := c.Verify(b.Context(), []*x509.Certificate{leaf.Certificate}, "", now); err != nil {
			b.Fatal(err)
		}
	}
}

// Clients can't make a node parse certificates that take much memory.
func TestLargeChainsAreNotParsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca := testca.NewCA("root", time.Hour)
		c, _ := verifierFor(t, ca.PEM())

		lan := faultnet.New().Of("test")
		plain, err := lan.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		server := &tls.Config{Certificates: []tls.Certificate{*ca.TLS()}}
		lis := tls.NewListener(limits.BoundedListener(plain, limits.UnusedBytes), c.TLSConfig(server))
		defer func() { _ = lis.Close() }()

		for copies, want := range map[int]error{1: nil, 400: limits.ErrHandshake} {
			cert := issueClientCert(ca, pkix.Name{CommonName: "alice"}, time.Hour).TLS()
			cert.Certificate = slices.Repeat(cert.Certificate, copies)

			ended := make(chan struct{})
			go func() {
				defer close(ended)
				if raw, err := lan.Dial(t.Context(), lis.Addr().String()); err == nil {
					conn := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{*cert}})
					_, _ = conn.Read(make([]byte, 1))
					_ = conn.Close()
				}
			}()

			conn, err := lis.Accept()
			if err != nil {
				t.Fatal(err)
			}
			if err := conn.(*tls.Conn).Handshake(); !errors.Is(err, want) {
				t.Errorf("handshake with %d certificates: %v, want %v", copies, err, want)
			}

			_ = conn.Close()
			<-ended
		}
	})
}

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

func TestRefusalOfALongChainCountsItsIntermediates(t *testing.T) {
	root := testca.NewCA("root", time.Hour)
	verifier, _ := verifierFor(t, root.PEM())

	_, _, err := verifier.Verify(t.Context(), slices.Repeat([]*x509.Certificate{root.Certificate}, 9), "x", time.Now())
	if want := "8 intermediate certificates; at most 7"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Verify of nine certificates = %v, want an error with %q", err, want)
	}
}
