package auth

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"net"
	"net/url"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Each case accepts something of a given size, which must work up to the limit and no further.
func TestLimitsAreInclusive(t *testing.T) {
	fits := func(certs ...*x509.Certificate) bool {
		return checkSize(tls.ConnectionState{PeerCertificates: certs}) == nil
	}
	text := func(n int) string { return strings.Repeat("a", n) }
	perms := NewPermissions(false, nil, nil)

	// verifyToken checks a token that has n bytes, or one more because base64 skips some lengths.
	verifyToken := func(n int) (isValid, isCached bool) {
		k, now := keys(t, 1), time.Now()
		issue := func(length int) string {
			token, _ := k.Issue(UseAccess, Caller{Kind: KindUser, Name: text(length)}, nil, now, time.Hour)
			return token.Text
		}

		length := sort.Search(n, func(length int) bool { return len(issue(length)) >= n })
		_, err := k.Verify(UseAccess, issue(length), now)
		return err == nil, k.seen.Len() == 1
	}

	for _, test := range []struct {
		name    string
		limit   int
		accepts func(n int) bool
	}{
		{"bytes of a login", 255, func(n int) bool { return CheckLogin(text(n)) == nil }},
		{"bytes of an imported secret", 255, func(n int) bool {
			_, err := ImportSecret("ci", text(n))
			return err == nil
		}},
		{"bytes of a scope's repository", 255, func(n int) bool {
			return len(perms.FilterScopes(AnonymousCaller(), []Scope{RepositoryScope(text(n), Pull)})) == 1
		}},
		{"bytes of a token's groups", 1024, func(n int) bool { return len(boundGroups([]string{text(n)})) == 1 }},
		{"bytes of a token", 32 << 10, func(n int) bool {
			isValid, _ := verifyToken(n)
			return isValid
		}},
		{"bytes of a cached token", 2 << 10, func(n int) bool {
			_, isCached := verifyToken(n)
			return isCached
		}},
		{"bytes of certificates", 16 << 10, func(n int) bool { return fits(&x509.Certificate{Raw: make([]byte, n)}) }},
		{"certificates", 8, func(n int) bool { return fits(slices.Repeat([]*x509.Certificate{{}}, n)...) }},
		{"entries of certificates, of any kind", 400, func(n int) bool {
			name := pkix.Name{Names: make([]pkix.AttributeTypeAndValue, 1)}
			return fits(&x509.Certificate{
				Subject: name, Issuer: name, DNSNames: []string{""}, EmailAddresses: []string{""},
				IPAddresses: make([]net.IP, 1), URIs: make([]*url.URL, 1), Extensions: make([]pkix.Extension, 1),
				UnknownExtKeyUsage: make([]asn1.ObjectIdentifier, 1), Policies: make([]x509.OID, n-8),
			})
		}},
	} {
		if at, above := test.accepts(test.limit), test.accepts(test.limit+1); !at || above {
			t.Errorf("%d %s are accepted: %t, and one more: %t; want only the former", test.limit, test.name, at, above)
		}
	}
}

func TestDeviceLoginsBackOffAfterFiveRequests(t *testing.T) {
	authenticator, clock := newTestAuthenticator(t)

	for name, request := range map[string]func(key string) error{
		"poll": authenticator.AdmitDevicePoll,
		"start": func(source string) error {
			permit, err := authenticator.AdmitDeviceStart(t.Context(), source)
			permit.Release()
			return err
		},
	} {
		for i := range 6 {
			_, isRefused := errors.AsType[*TooManyLoginsError](request("192.0.2.1"))
			if isRefused != (i == 5) {
				t.Errorf("%s number %d is refused: %t, want only the sixth refused", name, i+1, isRefused)
			}
		}

		if err := request("192.0.2.2"); err != nil {
			t.Errorf("a %s with another key = %v, want it admitted", name, err)
		}

		clock.advance(time.Second)
		if err := request("192.0.2.1"); err != nil {
			t.Errorf("a %s after the backoff = %v, want it admitted", name, err)
		}
	}
}

// A flood of names must cost an eviction only now and then, and must reset as few counts as possible.
func TestFullBackoffTableDropsTheNamesWithFewestFailures(t *testing.T) {
	now := time.Unix(1_000_000, 0)

	for _, test := range []struct {
		name string
		// few names have one failure, and the others have two.
		few, wantLeft int
	}{
		{"dropping the single failures frees over a tenth", 1001, 8999},
		{"dropping the single failures frees too little", 999, 0},
	} {
		backoff := newLoginBackoff(5, time.Second)
		for i := range maxBackoffEntries {
			backoff.seen[strconv.Itoa(i)] = failure{count: 1 + min(1, i/test.few), last: now}
		}

		backoff.recordFailure("new", now)
		if left := len(backoff.seen) - 1; left != test.wantLeft {
			t.Errorf("%s: %d names are left, want %d", test.name, left, test.wantLeft)
		}
	}
}
