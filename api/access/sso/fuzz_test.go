package sso

import (
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/internal/textfile"
)

// Every ID token except the valid one is rejected, without a panic.
func FuzzIDToken(f *testing.F) {
	now := time.Now()
	i, issuers := knownIssuer(f, now)
	from := Issuer{URL: i.Issuer()}
	good := i.Token(now, map[string]any{"exp": now.Add(time.Hour).Unix()})
	f.Fuzz(func(t *testing.T, text string, at uint16) {
		for _, token := range []string{text, good[:int(at)%len(good)] + text, strings.Replace(good, ".", "."+text, 1)} {
			_, _ = IssuerOf(token)
			c, err := issuers.Verify(t.Context(), from, token)
			switch {
			case err == nil && token != good:
				t.Errorf("Verify accepted the invalid token %q with the claims %+v, want an error", token, c)
			case err != nil && !isRejected(err):
				t.Errorf("Verify of an invalid token = %v, want a RejectedError", err)
			}
		}
	})
}

// A pattern without a star matches only itself. Otherwise a value must begin like the pattern up to its first star, and
// a star in the middle matches no separator.
func FuzzClaim(f *testing.F) {
	f.Fuzz(func(t *testing.T, pattern, value string) {
		rule, err := ParseRule(client.TrustRule{
			Issuer: "https://a", Audience: "r", Claims: []string{"c=" + pattern}, AnyJob: true,
		}, 1)
		if err != nil {
			return
		}

		got := rule.claims[0].matches(value)
		head, tail, stars := strings.Cut(pattern, "*")
		switch {
		case !stars && got != (value == pattern):
			t.Errorf("the literal pattern %q matches %q = %v, want %v", pattern, value, got, !got)
		case got && !strings.HasPrefix(value, head):
			t.Errorf("the pattern %q matches %q, which has a different prefix, want no match", pattern, value)
		case tail == "" && stars && got != strings.HasPrefix(value, head):
			t.Errorf("the prefix pattern %q matches %q = %v, want %v", pattern, value, got, !got)
		case got && stars && !strings.HasSuffix(pattern, "*") &&
			strings.Count(value, ":")+strings.Count(value, "/") != strings.Count(pattern, ":")+strings.Count(pattern, "/"):
			t.Errorf("the pattern %q matched %q, want no match because an inner * must not match : or /", pattern, value)
		}
	})
}

// BenchmarkVerify measures the check of an ID token that is used as a password.
func BenchmarkVerify(b *testing.B) {
	now := time.Now()
	i, issuers := knownIssuer(b, now)
	from := Issuer{URL: i.Issuer()}
	text := i.Token(now, nil)

	rule, err := ParseRule(client.TrustRule{
		Issuer: i.Issuer(), Audience: "registry", Claims: []string{"sub=repo:team/app:*"},
	}, 1)
	if err != nil {
		b.Fatal(err)
	}

	for b.Loop() {
		c, err := issuers.Verify(b.Context(), from, text)
		if err == nil {
			err = rule.Admits(c)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkForeignPassword measures how long it takes to see that a password isn't an ID token.
func BenchmarkForeignPassword(b *testing.B) {
	for b.Loop() {
		if _, ok := IssuerOf("correct horse battery staple"); ok {
			b.Fatal("IssuerOf found an issuer in an ordinary password")
		}
	}
}

// A key set that a trust rule may have yields the same keys with and without a byte order mark.
func FuzzKeySet(f *testing.F) {
	f.Add(`{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1ub3BxcnN0dXY"}]}`)

	f.Fuzz(func(t *testing.T, text string) {
		if checkKeys(text) != nil {
			return
		}

		keys, _ := parseKeys(strings.NewReader(text))
		marked := "\ufeff" + textfile.Trim(text)
		again, err := parseKeys(strings.NewReader(marked))
		if err != nil || checkKeys(marked) != nil || len(again) != len(keys) {
			t.Errorf("%q has %d keys with a byte order mark (%v), want %d", text, len(again), err, len(keys))
		}
	})
}
