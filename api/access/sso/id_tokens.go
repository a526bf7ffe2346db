package sso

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

	"pier/internal/display"
)

// These are size limits in bytes.
const (
	maxToken = 16 << 10 // A typical ID token is 1 to 2 KB long.
	maxURL   = 512
	maxCA    = 64 << 10
)

// maxClockSkew is how far an issuer's clock may be ahead before its tokens are rejected as not yet valid.
const maxClockSkew = time.Minute

// RejectedError says why an ID token was rejected.
type RejectedError struct {
	Reason string
	// Private is true if Reason reveals the contents of a trust rule. Only administrators may see such a reason.
	Private bool
	// BlamesIssuer is true if the issuer is the likely cause, so that a new token would be rejected too.
	BlamesIssuer bool
}

func (e *RejectedError) Error() string { return "the ID token is not accepted: " + e.Reason }

func rejected(format string, args ...any) error {
	return &RejectedError{Reason: fmt.Sprintf(format, args...)}
}

// UnreachableError means that an issuer didn't respond, or that its response was unusable. Err is meant for the node's
// log rather than for the client.
type UnreachableError struct {
	Issuer string
	Err    error
}

func (e *UnreachableError) Error() string {
	text := e.Err.Error()
	return fmt.Sprintf("no usable answer from the issuer %s: %s", e.Issuer, display.Truncate(text, 300))
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// Claims are the contents of a verified ID token.
type Claims struct {
	Issuer  string
	Expires time.Time
	// values holds all claims by name. Numbers have the type json.Number.
	values map[string]any
}

// parseClaims parses a token's payload. It doesn't verify anything.
func parseClaims(payload []byte) (Claims, error) {
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()

	var claims Claims
	err := decoder.Decode(&claims.values)
	if err != nil || claims.values == nil {
		return claims, errors.New("the token's payload is not a JSON object")
	}

	claims.Issuer = claims.Text("iss")
	claims.Expires, _ = claims.timeOf("exp")
	return claims, nil
}

// timeOf reads a claim that holds a Unix time in seconds. It returns false if the claim is missing or malformed.
func (c Claims) timeOf(name string) (time.Time, bool) {
	number, ok := c.values[name].(json.Number)
	if !ok {
		return time.Time{}, false
	}

	seconds, err := number.Float64()
	if err != nil || seconds < 0 || seconds > 1<<40 {
		return time.Time{}, false
	}

	return time.Unix(int64(seconds), 0), true
}

// Text returns the value of the named claim, or "" if the claim is missing or isn't a string.
func (c Claims) Text(name string) string {
	text, _ := c.values[name].(string)
	return text
}

// texts reads a claim that can hold either a single string or a list of strings. It skips values of other types.
func (c Claims) texts(name string) []string {
	switch value := c.values[name].(type) {
	case string:
		return []string{value}
	case []any:
		var texts []string
		for _, element := range value {
			if text, ok := element.(string); ok {
				texts = append(texts, text)
			}
		}
		return texts
	}

	return nil
}

// isTrue reports whether a boolean claim is true. It also accepts the string "true", which some issuers send.
func (c Claims) isTrue(name string) bool {
	return c.values[name] == true || c.values[name] == "true"
}

// isFor reports whether the token was issued for the given audience.
func (c Claims) isFor(audience string) bool {
	return slices.Contains(c.texts("aud"), audience)
}

// checkValidity returns an error if the token has expired or isn't valid yet.
func (c Claims) checkValidity(now time.Time) error {
	if c.Expires.IsZero() || !now.Before(c.Expires) {
		return rejected("the token has expired")
	}

	for _, name := range []string{"nbf", "iat"} {
		if _, present := c.values[name]; !present {
			continue
		}

		validFrom, ok := c.timeOf(name)
		if !ok || now.Add(maxClockSkew).Before(validFrom) {
			return &RejectedError{
				Reason:       "the token is not valid yet; check the clocks of the issuer and of this node",
				BlamesIssuer: true,
			}
		}
	}

	return nil
}

// IssuerOf returns a token's iss claim without verifying the token, so that the caller can choose the issuer to verify
// it with. It returns false if the token isn't a JWT or names no issuer.
func IssuerOf(token string) (string, bool) {
	if len(token) > maxToken || !compact.MatchString(token) {
		return "", false
	}

	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil {
		return "", false
	}

	claims, err := parseClaims(payload)
	if err != nil {
		return "", false
	}

	return claims.Issuer, claims.Issuer != ""
}

// compact matches the JWS compact serialization (RFC 7515), which is the only token format that Pier accepts.
var compact = regexp.MustCompile(`^[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*$`)

// Verify checks the signature, issuer and validity period of an ID token, and returns its claims. It leaves the
// audience for [Rule.Admits] or [Provider.Person] to check.
//
// Verify returns a *RejectedError if the token is invalid, and an *UnreachableError if the issuer's keys can't be
// fetched.
func (s *Issuers) Verify(ctx context.Context, issuer Issuer, token string) (Claims, error) {
	if len(token) > maxToken {
		return Claims{}, rejected("the token has more than %d bytes", maxToken)
	}
	if !compact.MatchString(token) {
		return Claims{}, rejected("the token does not have the form HEADER.CONTENT.SIGNATURE")
	}

	payload, err := s.cacheFor(issuer).verify(ctx, token)
	if err != nil {
		return Claims{}, err
	}

	claims, err := parseClaims(payload)
	if err != nil || claims.Issuer != issuer.URL {
		return Claims{}, rejected("the token's issuer is not %s", issuer.URL)
	}

	return claims, claims.checkValidity(s.now())
}

// asymmetric lists the accepted signature algorithms. Symmetric algorithms are excluded, because an attacker could
// forge a token by using the issuer's public key as the shared secret.
var asymmetric = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512,
	jose.ES256, jose.ES384, jose.ES512,
	jose.PS256, jose.PS384, jose.PS512,
	jose.EdDSA,
}
