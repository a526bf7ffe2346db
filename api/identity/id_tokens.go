package identity

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	maxToken     = 16 << 10 // bytes; most ID tokens have 1 to 2 KB
	maxURL       = 512
	maxCA        = 64 << 10
	maxClockSkew = time.Minute // tolerated for tokens that aren't valid yet
)

// RejectedError says why an ID token was rejected.
type RejectedError struct {
	Reason string
	// Private means that the reason reveals a trust rule, so that only administrators may see it.
	Private bool
}

func (e *RejectedError) Error() string { return "the ID token is not accepted: " + e.Reason }

func rejected(format string, args ...any) error {
	return &RejectedError{Reason: fmt.Sprintf(format, args...)}
}

// UnreachableError means that an issuer didn't answer. The cause is for the log.
type UnreachableError struct {
	Issuer string
	Err    error
}

func (e *UnreachableError) Error() string {
	text := e.Err.Error()
	return fmt.Sprintf("no usable answer from the issuer %s: %s", e.Issuer, text[:min(len(text), 300)])
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// Claims are the contents of a verified ID token.
type Claims struct {
	Issuer  string
	Expires time.Time
	values  map[string]any // numbers are json.Number
}

// parseClaims parses a token's payload. It doesn't verify anything.
func parseClaims(payload []byte) (Claims, error) {
	var c Claims
	dec := json.NewDecoder(bytes.NewReader(payload))
	dec.UseNumber()
	if err := dec.Decode(&c.values); err != nil || c.values == nil {
		return c, errors.New("its payload is not a JSON object")
	}
	c.Issuer, _ = c.values["iss"].(string)
	c.Expires, _ = c.timeOf("exp")
	return c, nil
}

// timeOf returns a claim that holds a time.
func (c Claims) timeOf(name string) (time.Time, bool) {
	n, ok := c.values[name].(json.Number)
	if !ok {
		return time.Time{}, false
	}
	seconds, err := n.Float64()
	if err != nil || seconds < 0 || seconds > 1<<40 {
		return time.Time{}, false
	}
	return time.Unix(int64(seconds), 0), true
}

// Text returns a claim that holds a string, or "".
func (c Claims) Text(name string) string {
	text, _ := c.values[name].(string)
	return text
}

// texts returns the strings of a claim that holds a string or a list.
func (c Claims) texts(name string) []string {
	switch v := c.values[name].(type) {
	case string:
		return []string{v}
	case []any:
		var out []string
		for _, x := range v {
			if s, ok := x.(string); ok {
				out = append(out, s)
			}
		}
		return out
	}
	return nil
}

// isTrue reports whether a claim is true, as a boolean or as the string that some issuers send.
func (c Claims) isTrue(name string) bool {
	return c.values[name] == true || c.values[name] == "true"
}

// isFor reports whether the token was issued for the audience.
func (c Claims) isFor(audience string) bool { return slices.Contains(c.texts("aud"), audience) }

// checkValidity returns an error if the token has expired or isn't valid yet.
func (c Claims) checkValidity(now time.Time) error {
	if c.Expires.IsZero() || !now.Before(c.Expires) {
		return rejected("it has expired")
	}
	for _, name := range []string{"nbf", "iat"} {
		if _, set := c.values[name]; !set {
			continue
		}
		if t, ok := c.timeOf(name); !ok || now.Add(maxClockSkew).Before(t) {
			return rejected("it is not valid yet; are the clocks of its issuer and of this node right?")
		}
	}
	return nil
}

// IssuerOf returns the issuer that an unverified token names.
func IssuerOf(token string) (string, bool) {
	if len(token) > maxToken || !compact.MatchString(token) {
		return "", false
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil {
		return "", false
	}
	c, err := parseClaims(payload)
	return c.Issuer, err == nil && c.Issuer != ""
}

// compact matches the compact serialization of a signed token, the only form that is accepted.
var compact = regexp.MustCompile(`^[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*$`)

// Verify verifies a token of the issuer and returns its claims. It doesn't check the audience, which Rule.Admits and
// Provider.Person do. Errors are *RejectedError and *UnreachableError.
func (s *Issuers) Verify(ctx context.Context, i Issuer, token string) (Claims, error) {
	if len(token) > maxToken {
		return Claims{}, rejected("it has more than %d bytes", maxToken)
	}
	if !compact.MatchString(token) {
		return Claims{}, rejected("it does not have the form HEADER.CONTENT.SIGNATURE")
	}
	payload, err := s.cacheFor(i).verify(ctx, token)
	if err != nil {
		return Claims{}, err
	}
	c, err := parseClaims(payload)
	if err != nil || c.Issuer != i.URL {
		return Claims{}, rejected("its issuer is not %s", i.URL)
	}
	return c, c.checkValidity(s.now())
}

// asymmetric lists the accepted algorithms. With a symmetric one, a public key would be taken for a shared secret.
var asymmetric = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.ES256, jose.ES384, jose.ES512, jose.PS256, jose.PS384, jose.PS512, jose.EdDSA,
}
