package sso

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/oauth2-proxy/mockoidc"

	"pier/test/kit/bubble"
	"pier/test/kit/oidc"
	"pier/test/kit/testca"
	"pier/test/kit/tier"
)

func isRejected(err error) bool {
	var r *RejectedError
	return errors.As(err, &r)
}

func isUnreachable(err error) bool {
	var u *UnreachableError
	return errors.As(err, &u)
}

func TestValidIDTokenYieldsItsClaims(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		issuers := lan.newIssuers()

		text := i.Token(time.Now(),
			map[string]any{"groups": []string{"dev", "ops"}, "aud": []string{"other", "registry"}, "email_verified": "true"})
		if iss, ok := IssuerOf(text); !ok || iss != i.Issuer() {
			t.Errorf("the token's issuer is %q, want %q", iss, i.Issuer())
		}

		c, err := issuers.Verify(t.Context(), Issuer{URL: i.Issuer()}, text)
		if err != nil {
			t.Fatal(err)
		}
		if c.Text("sub") != "repo:team/app:ref:refs/heads/main" || strings.Join(c.texts("groups"), " ") != "dev ops" ||
			!c.isFor("registry") || c.isFor("regis") || !c.isTrue("email_verified") {
			t.Errorf("verified claims = %+v, want the token's subject, groups, audiences and email_verified", c)
		}
		if d := time.Until(c.Expires); d < 9*time.Minute || d > 10*time.Minute {
			t.Errorf("the token expires in %s, want 9 to 10 minutes", d)
		}
	})
}

// Invalid tokens are rejected with a short error, and cause no more requests to the issuer.
func TestInvalidIDTokensAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		now := time.Now()

		other, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			t.Fatal(err)
		}

		id, err := i.Keypair.KeyID()
		if err != nil {
			t.Fatal(err)
		}
		public := pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: mustPKIX(t, i.Keypair.PublicKey)})

		good := i.Token(now, nil)
		parts := strings.Split(good, ".")
		encode := base64.RawURLEncoding.EncodeToString
		tokens := map[string]string{
			"expired":             i.Token(now, map[string]any{"exp": now.Add(-time.Second).Unix()}),
			"no end":              i.Token(now, map[string]any{"exp": nil}),
			"an end that is text": i.Token(now, map[string]any{"exp": "tomorrow"}),
			"an end under EXP":    i.Token(now, map[string]any{"exp": nil, "EXP": now.Add(time.Hour).Unix()}),
			"not yet valid":       i.Token(now, map[string]any{"nbf": now.Add(2 * time.Minute).Unix()}),
			"issued tomorrow":     i.Token(now, map[string]any{"iat": now.Add(24 * time.Hour).Unix()}),
			"another issuer":      i.Token(now, map[string]any{"iss": "https://issuer.example"}),
			// encoding/json matches the key with the long s (U+017F) to the field iss.
			"another under its fold": i.Token(now, map[string]any{"iss": "https://issuer.example", "i\u017fs": i.Issuer()}),
			"no issuer":              i.Token(now, map[string]any{"iss": nil}),
			"an issuer's list":       i.Token(now, map[string]any{"iss": []string{i.Issuer()}}),
			"alg none": forge(t, oidc.Unsigned, nil, id,
				i.Claims(now, nil)),
			"HS256 by public key":  forge(t, jose.HS256, public, id, i.Claims(now, nil)),
			"another key":          forge(t, jose.RS256, other, id, i.Claims(now, nil)),
			"another key, unnamed": forge(t, jose.RS256, other, "", i.Claims(now, nil)),
			"PS256, unannounced":   forge(t, jose.PS256, i.Keypair.PrivateKey, id, i.Claims(now, nil)),
			"changed": parts[0] + "." +
				encode([]byte(`{"iss":"`+i.Issuer()+`","aud":"registry","exp":9999999999}`)) + "." + parts[2],
			"no signature": parts[0] + "." + parts[1] + ".",
			"two parts":    parts[0] + "." + parts[1],
			"JSON form": `{"payload":"` + parts[1] + `","protected":"` + parts[0] + `","signature":"` +
				parts[2] + `"}`,
			"a line end":                 good + "\n",
			"a megabyte":                 parts[0] + "." + strings.Repeat("A", 1<<20) + "." + parts[2],
			"a megabyte of dots":         strings.Repeat(".", 1<<20),
			"nothing":                    "",
			"an unknown critical header": forgeCritical(t, i, i.Claims(now, nil)),
		}

		issuers := lan.newIssuers()
		if _, err := issuers.Verify(t.Context(), Issuer{URL: i.Issuer()}, good); err != nil {
			t.Fatal(err)
		}

		for name, text := range tokens {
			c, err := issuers.Verify(t.Context(), Issuer{URL: i.Issuer()}, text)
			if !isRejected(err) {
				t.Errorf("Verify of an invalid token (%s) = %+v, %v, want a RejectedError", name, c, err)
			} else if len(err.Error()) > 300 || text != "" && strings.Contains(err.Error(), text) {
				t.Errorf("%s: the refusal is %.400q, want at most 300 bytes that don't quote the token", name, err)
			}
		}

		time.Sleep(minRefreshInterval) // The rate limit now allows a key fetch, but a known key ID must not cause one.
		forged := forge(t, jose.RS256, other, id, i.Claims(now, nil))
		if _, err := issuers.Verify(t.Context(), Issuer{URL: i.Issuer()}, forged); !isRejected(err) {
			t.Errorf("Verify of a forged token with a known key ID = %v, want a RejectedError", err)
		}
		if n := i.Asked(mockoidc.JWKSEndpoint); n != 1 {
			t.Errorf("the issuer was asked %d times for its keys, want once", n)
		}
	})
}

func mustPKIX(t *testing.T, key any) []byte {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

// forgeCritical returns a correctly signed token with an unknown critical ("crit") header, which Pier must reject.
func forgeCritical(t *testing.T, i *oidc.Server, claims map[string]any) string {
	t.Helper()

	o := (&jose.SignerOptions{}).WithHeader("crit", []string{"magic"}).WithHeader("magic", true)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: i.Keypair.PrivateKey}, o)
	if err != nil {
		t.Fatal(err)
	}

	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}

	signed, err := signer.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}

	text, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// Tokens with unknown key IDs cause at most one request to the issuer per minRefreshInterval. A new key of the issuer
// is still found.
func TestKeyRefreshIsRateLimitedButFindsNewKeys(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		issuers, from := lan.newIssuers(), Issuer{URL: i.Issuer()}
		stranger, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			t.Fatal(err)
		}

		flood := func() {
			t.Helper()

			var all sync.WaitGroup
			for range 200 {
				all.Go(func() {
					text := forge(t, jose.RS256, stranger, rand.Text(), i.Claims(time.Now(), nil))
					// Verify returns an UnreachableError if too many callers are waiting for the keys.
					if _, err := issuers.Verify(t.Context(), from, text); !isRejected(err) && !isUnreachable(err) {
						t.Errorf("Verify with an unknown key = %v, want a RejectedError or an UnreachableError", err)
					}
				})
			}
			all.Wait()
		}

		flood()
		if n := i.Asked(mockoidc.JWKSEndpoint); n != 1 {
			t.Errorf("200 tokens with unknown keys caused %d key requests, want 1", n)
		}

		old := i.Token(time.Now(), nil)
		i.Rotate()
		fresh := i.Token(time.Now(), nil)
		if _, err := issuers.Verify(t.Context(), from, fresh); !isRejected(err) {
			t.Errorf("Verify with a new key before the next refresh is allowed = %v, want a RejectedError", err)
		}

		time.Sleep(minRefreshInterval)
		flood()
		if n := i.Asked(mockoidc.JWKSEndpoint); n != 2 {
			t.Errorf("key requests after the refresh interval = %d, want 2", n)
		}

		if _, err := issuers.Verify(t.Context(), from, fresh); err != nil {
			t.Errorf("Verify of a token signed with the new key = %v, want success", err)
		}
		if _, err := issuers.Verify(t.Context(), from, old); !isRejected(err) {
			t.Errorf("Verify of a token signed with the withdrawn key = %v, want a RejectedError", err)
		}
	})
}

// A signing key that the issuer has withdrawn is rejected after keyRefreshAge, even if no token with an unknown key ID
// triggers a refresh of the cached keys.
func TestWithdrawnKeyIsRejectedAfterTheRefreshAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		issuers, from := lan.newIssuers(), Issuer{URL: i.Issuer()}
		stolen := i.Token(time.Now(), map[string]any{"exp": time.Now().Add(48 * time.Hour).Unix()})
		if _, err := issuers.Verify(t.Context(), from, stolen); err != nil {
			t.Fatal(err)
		}
		i.Rotate()
		time.Sleep(keyRefreshAge)
		if _, err := issuers.Verify(t.Context(), from, stolen); !isRejected(err) {
			t.Errorf("Verify of a token signed with the withdrawn key = %v, want a RejectedError", err)
		}
	})
}

// If the issuer is unreachable, its cached keys stay valid for a day. Without cached keys, Verify returns an
// UnreachableError.
func TestCachedKeysLastADayWhileTheIssuerIsDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		from := Issuer{URL: i.Issuer()}
		text := i.Token(time.Now(), map[string]any{"exp": time.Now().Add(48 * time.Hour).Unix()})

		i.Down(true)
		issuers := lan.newIssuers()
		for range 3 {
			if _, err := issuers.Verify(t.Context(), from, text); !isUnreachable(err) {
				t.Fatalf("Verify without cached keys while the issuer is down = %v, want an UnreachableError", err)
			}
		}
		if n := i.Asked(mockoidc.DiscoveryEndpoint); n != 1 {
			t.Errorf("an issuer that is down was asked %d times in a row, want once", n)
		}

		i.Down(false)
		time.Sleep(minRefreshInterval)
		if _, err := issuers.Verify(t.Context(), from, text); err != nil {
			t.Fatalf("Verify after the issuer is back = %v, want success", err)
		}

		i.Down(true)
		for _, d := range []time.Duration{time.Minute, keyRefreshAge, maxKeyAge - 2*keyRefreshAge} {
			time.Sleep(d)
			if _, err := issuers.Verify(t.Context(), from, text); err != nil {
				t.Errorf("Verify with cached keys after another %s of downtime = %v, want success", d, err)
			}
		}

		stranger := forge(t, jose.RS256, i.Keypair.PrivateKey, "new", i.Claims(time.Now(), nil))
		time.Sleep(minRefreshInterval)
		if _, err := issuers.Verify(t.Context(), from, stranger); !isUnreachable(err) {
			t.Errorf("Verify with an unknown key while the issuer is down: %v, want an UnreachableError", err)
		}

		time.Sleep(2 * keyRefreshAge)
		if _, err := issuers.Verify(t.Context(), from, text); !isUnreachable(err) {
			t.Errorf("Verify with keys older than a day: %v, want an UnreachableError", err)
		}
	})
}

// If an issuer hangs, only a limited number of verifications wait for it. Tokens that are signed with a cached key wait
// only briefly.
func TestHangingIssuerDelaysOnlyALimitedNumberOfTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		text := i.Token(time.Now(), map[string]any{"exp": time.Now().Add(48 * time.Hour).Unix()})
		from, issuers := Issuer{URL: i.Issuer()}, lan.newIssuers()

		known := lan.newIssuers()
		if _, err := known.Verify(t.Context(), from, text); err != nil {
			t.Fatal(err)
		}

		hangs := make(chan struct{})
		i.Hang(hangs)

		const tokens = 3 * maxRefreshWaiters
		ctx, cancel := context.WithCancel(t.Context())
		ends := make(chan error, tokens)
		for range tokens {
			go func() {
				_, err := issuers.Verify(ctx, from, text)
				ends <- err
			}()
		}

		for range tokens - maxRefreshWaiters { // tokens beyond the limit are refused at once
			if err := <-ends; !isUnreachable(err) {
				t.Errorf("Verify beyond the limit of waiting callers = %v, want an UnreachableError", err)
			}
		}

		cancel()
		for range maxRefreshWaiters {
			if err := <-ends; !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled Verify = %v, want context.Canceled", err)
			}
		}

		time.Sleep(2 * keyRefreshAge)
		for range 3 {
			if _, err := known.Verify(t.Context(), from, text); err != nil {
				t.Errorf("Verify with a cached key while the issuer hangs = %v, want success", err)
			}
		}

		close(hangs)
	})
}

// An unusable answer of an issuer gives a short UnreachableError with the reason.
func TestUnusableIssuerResponsesAreReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		discovery, keys := mockoidc.DiscoveryEndpoint, mockoidc.JWKSEndpoint
		for name, x := range map[string]struct {
			path, answer, want string
		}{
			"not JSON":          {discovery, "<html>", "decode"},
			"another issuer":    {discovery, `{"issuer":"https://issuer.example"}`, "issuer.example"},
			"no keys":           {keys, `{"keys":[]}`, "has no public key"},
			"a shared secret":   {keys, `{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}`, "has no public key"},
			"endless keys":      {keys, `OWN` + strings.Repeat(" ", 2*maxIssuerResponse) + `}`, "too large"},
			"keys without TLS":  {discovery, `{"issuer":"ISSUER","jwks_uri":"http://keys.example/"}`, "has no TLS"},
			"keys in a file":    {discovery, `{"issuer":"ISSUER","jwks_uri":"file:///etc/passwd"}`, "has no TLS"},
			"keys somewhere":    {keys, "redirect:/elsewhere", "redirects"},
			"itself somewhere":  {discovery, "redirect:http://127.0.0.1:1/", "redirects"},
			"another machine's": {discovery, `{"issuer":"ISSUER","jwks_uri":"http://127.0.0.1.evil.example/"}`, "has no TLS"},
		} {
			i := lan.startIssuer(nil)
			own, err := i.Keypair.JWKS()
			if err != nil {
				t.Fatal(err)
			}
			i.Answer(x.path,
				strings.NewReplacer("ISSUER", i.Issuer(), "OWN", strings.TrimSuffix(string(own), "}")).Replace(x.answer))

			_, err = lan.newIssuers().Verify(t.Context(), Issuer{URL: i.Issuer()}, i.Token(time.Now(), nil))
			if !isUnreachable(err) || !strings.Contains(err.Error(), x.want) || len(err.Error()) > 500 {
				t.Errorf("case %q: Verify = %v, want a short UnreachableError that contains %q", name, err, x.want)
			}
		}
	})
}

// Tokens may use other algorithms than RS256 if the issuer announces them.
func TestAlgorithmsThatTheIssuerAnnouncesAreAccepted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)

		curve, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}

		public, edwards, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}

		for _, x := range []struct {
			method    jose.SignatureAlgorithm
			key       any
			public    any
			announced string
			good      bool
		}{
			{jose.ES256, curve, curve.Public(), `["ES256"]`, true},
			{jose.EdDSA, edwards, public, `["none","HS256","EdDSA"]`, true},
			{jose.ES256, curve, curve.Public(), `["RS256"]`, false},
			{jose.ES256, curve, curve.Public(), `[]`, false}, // the default is RS256
		} {
			i := lan.startIssuer(nil)
			set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: x.public, KeyID: "k", Use: "sig"}}})
			if err != nil {
				t.Fatal(err)
			}

			i.Answer(mockoidc.JWKSEndpoint, string(set))
			i.Answer(mockoidc.DiscoveryEndpoint, `{"issuer":"`+i.Issuer()+`","jwks_uri":"`+i.JWKSEndpoint()+
				`","id_token_signing_alg_values_supported":`+x.announced+`}`)

			_, err = lan.newIssuers().Verify(t.Context(), Issuer{URL: i.Issuer()},
				forge(t, x.method, x.key, "k", i.Claims(time.Now(), nil)))
			if (err == nil) != x.good || err != nil && !isRejected(err) {
				t.Errorf("Verify with %s where %s is announced: %v, want success: %v (otherwise a RejectedError)",
					x.method, x.announced, err, x.good)
			}
		}
	})
}

// A key is valid only for the algorithm that its issuer names.
func TestKeyIsRejectedForAnotherAlgorithm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		own, err := i.Keypair.JWKS()
		if err != nil {
			t.Fatal(err)
		}
		i.Answer(mockoidc.JWKSEndpoint, strings.Replace(string(own), `"RS256"`, `"RS512"`, 1))
		if _, err := lan.newIssuers().Verify(t.Context(), Issuer{URL: i.Issuer()},
			i.Token(time.Now(), nil)); !isRejected(err) {
			t.Errorf("Verify of an RS256 token with an RS512 key = %v, want a RejectedError", err)
		}
	})
}

// An issuer with a private CA can be reached only with that CA in its settings.
func TestIssuerWithPrivateCANeedsThatCAConfigured(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		root := testca.NewCA("root", time.Hour)
		own := root.Sign(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
		ca := string(root.PEM())
		i := lan.startIssuer(&tls.Config{Certificates: []tls.Certificate{*own.TLS()}})

		from, text := Issuer{URL: i.Issuer(), CA: ca}, i.Token(time.Now(), nil)
		if err := from.Validate(); err != nil {
			t.Fatal(err)
		}

		issuers := lan.newIssuers()
		if _, err := issuers.Verify(t.Context(), from, text); err != nil {
			t.Errorf("Verify with the issuer's CA = %v, want success", err)
		}

		if _, err := issuers.Verify(t.Context(), Issuer{URL: i.Issuer()}, text); !isUnreachable(err) {
			t.Errorf("Verify without the issuer's CA = %v, want an UnreachableError", err)
		}
	})
}

// Cancelling one Verify call must not cancel the fetch of the issuer's keys, which other calls are waiting for.
func TestCancelledCallerDoesNotCancelKeyFetch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)

		gone, cancel := context.WithCancel(t.Context())
		cancel()
		issuers, from := lan.newIssuers(), Issuer{URL: i.Issuer()}
		if _, err := issuers.Verify(gone, from, i.Token(time.Now(), nil)); err == nil {
			t.Log("the answer came before the cancellation")
		} else if !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled Verify = %v, want context.Canceled", err)
		}

		if _, err := issuers.Verify(t.Context(), from, i.Token(time.Now(), nil)); err != nil {
			t.Errorf("Verify after another caller cancelled = %v, want success", err)
		}
		if n := i.Asked(mockoidc.JWKSEndpoint); n != 1 {
			t.Errorf("the issuer got %d requests for keys, want 1", n)
		}
	})
}

// If an issuer publishes keys of an unsupported type, those are skipped and its other keys still work.
func TestUnknownKeyTypesAreSkipped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		own, err := i.Keypair.JWKS()
		if err != nil {
			t.Fatal(err)
		}
		i.Answer(mockoidc.JWKSEndpoint, strings.Replace(string(own), `[`,
			`[{"kty":"OKP","crv":"Ed448","x":"AA"},{"kty":"magic"},7,{"kty":"oct","k":"c2VjcmV0"},`, 1))
		if _, err := lan.newIssuers().Verify(t.Context(), Issuer{URL: i.Issuer()}, i.Token(time.Now(), nil)); err != nil {
			t.Errorf("Verify with unknown key types in the key set = %v, want success", err)
		}
	})
}

func TestIssuerURLsAreValidated(t *testing.T) {
	for name, ok := range map[string]bool{
		"https://token.actions.githubusercontent.com": true, "https://gitlab.example:8443/x": true,
		"http://127.0.0.1:9": true, "http://localhost": true,
		"http://[::1]:9/a": true, "http://gitlab.example": false, "gitlab.example": false, "": false, "ftp://a": false,
		"https://":     false,
		"https://a/?b": false, "https://a/#b": false, "https://u:p@a": false,
		"https://" + strings.Repeat("a", maxURL): false, "http://127.0.0.1.evil.example": false,
	} {
		if err := (Issuer{URL: name}).Validate(); (err == nil) != ok {
			t.Errorf("Validate of the issuer URL %.80q = %v, want success: %v", name, err, ok)
		}
	}

	if err := (Issuer{URL: "http://gitlab.lan", Insecure: true}).Validate(); err != nil {
		t.Errorf("Validate of an HTTP issuer with Insecure = %v, want success", err)
	}
	if err := (Issuer{URL: "https://gitlab.lan", CA: "nonsense"}).Validate(); err == nil {
		t.Error("Validate accepted an issuer whose CA isn't a certificate, want an error")
	}
}

func TestIssuerOfRejectsMalformedTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lan := newNetwork(t)
		i := lan.startIssuer(nil)
		for _, text := range []string{
			"", "a.b", "a.b.c", "..", "a.!!!.c", "eyJ9." + base64.RawURLEncoding.EncodeToString([]byte(`{"iss":7}`)) + ".x",
			"eyJ9." + base64.RawURLEncoding.EncodeToString([]byte(`[]`)) + ".x",
			"eyJ9." + base64.RawURLEncoding.EncodeToString([]byte(`null`)) + ".x",
			"eyJ9." + base64.RawURLEncoding.EncodeToString([]byte{0, 255, 1}) + ".x", strings.Repeat("a", maxToken) + ".b.c",
		} {
			if iss, ok := IssuerOf(text); ok {
				t.Errorf("IssuerOf(%.40q) = %q, want no issuer", text, iss)
			}
		}
		if iss, ok := IssuerOf(i.Token(time.Now(), nil)); !ok || iss != i.Issuer() {
			t.Errorf("IssuerOf(a valid token) = %q, want %q", iss, i.Issuer())
		}
	})
}
