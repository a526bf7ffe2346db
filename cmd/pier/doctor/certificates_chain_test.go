package doctor

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"

	"pier/test/kit/testca"
)

func TestChainIsCriticalOnlyIfClientsFail(t *testing.T) {
	const year = 365 * 24 * time.Hour
	now := time.Now()

	newCA := func(issuer *testca.Pair, name string) *testca.Pair {
		return issuer.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
			NotBefore: now.Add(-year), NotAfter: now.Add(year),
		})
	}
	reissue := func(ca, issuer *testca.Pair, from, until time.Duration) []byte {
		template := *ca.Certificate
		template.NotBefore, template.NotAfter = now.Add(from), now.Add(until)

		der, err := x509.CreateCertificate(rand.Reader, &template, issuer.Certificate, ca.Key.Public(), issuer.Key)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	expired := func(ca, issuer *testca.Pair) []byte { return reissue(ca, issuer, -year, -time.Hour) }

	root, oldRoot := newCA(nil, "root"), newCA(nil, "old root")
	upper := newCA(root, "upper")
	lower := newCA(upper, "lower")

	trusted := x509.NewCertPool()
	trusted.AddCert(root.Certificate)

	for name, test := range map[string]struct {
		issuer *testca.Pair
		sent   [][]byte
		// known and unknown are the expected levels on a machine that does and doesn't trust the root.
		known, unknown string
	}{
		"self-signed":           {nil, nil, "", ""},
		"complete":              {lower, [][]byte{lower.Raw, upper.Raw}, "", ""},
		"out of order":          {lower, [][]byte{root.Raw, upper.Raw, lower.Raw}, "", ""},
		"from a root":           {root, nil, "", "warning"},
		"from an appended root": {root, [][]byte{root.Raw}, "", ""},
		"missing":               {upper, nil, "warning", "warning"},
		"wrong key":             {upper, [][]byte{newCA(root, "upper").Raw}, "problem", "problem"},
		"malformed":             {upper, [][]byte{upper.Raw, {1}}, "critical", "critical"},
		"expired":               {upper, [][]byte{expired(upper, root)}, "critical", "critical"},
		"expired and renewed":   {upper, [][]byte{expired(upper, root), upper.Raw}, "", ""},
		"expired higher up":     {lower, [][]byte{lower.Raw, expired(upper, root)}, "critical", "warning"},
		"expired, unrelated":    {upper, [][]byte{upper.Raw, expired(oldRoot, oldRoot)}, "", ""},
		"not yet valid":         {upper, [][]byte{reissue(upper, root, time.Hour, year)}, "critical", "critical"},
		"expiring":              {upper, [][]byte{reissue(upper, root, -year, time.Hour)}, "warning", "warning"},
		"old copy of the root":  {root, [][]byte{expired(root, root)}, "", "warning"},
		"cross-signed root":     {upper, [][]byte{upper.Raw, expired(root, oldRoot)}, "", "warning"},
		"both forms of a root":  {upper, [][]byte{upper.Raw, root.Raw, expired(root, oldRoot)}, "", ""},
	} {
		leaf := test.issuer.Sign(&x509.Certificate{Subject: pkix.Name{CommonName: "registry.lan"}})

		for roots, want := range map[*x509.CertPool]string{trusted: test.known, x509.NewCertPool(): test.unknown} {
			finding := chain{leaf: leaf.Certificate, now: now, roots: roots}.check(test.sent)

			got := finding.Level
			if finding.Critical {
				got = "critical"
			}
			if got != want {
				t.Errorf("%s (root is trusted: %t): finding = %+v, want the level %q", name, roots == trusted, finding, want)
			}
		}
	}
}
