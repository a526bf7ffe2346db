package identity

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"pier/api/auth"
	"pier/api/client"
)

// Provider holds the settings of an identity provider. Generation changes with the settings.
type Provider struct {
	client.Provider
	Generation uint64
}

const (
	maxURLs   = 8
	maxMapped = 1000
)

// Decode decodes a provider from the state. It rejects unknown fields: a later version may have added them to keep
// users out.
func Decode(name string, body []byte, generation uint64) (Provider, error) {
	p := Provider{Generation: generation}
	if err := decodeStrict(body, &p.Provider); err != nil {
		return p, err
	}
	p.Name = name
	return p, Check(p.Provider)
}

func decodeStrict(body []byte, v any) error {
	strict := json.NewDecoder(bytes.NewReader(body))
	strict.DisallowUnknownFields()
	return strict.Decode(v)
}

// Check returns all faults of a provider's settings at once.
func Check(p client.Provider) error {
	faults := []error{auth.CheckName(p.Name)}
	switch p.Kind() {
	case "ldap":
		faults = append(faults, checkLDAP(*p.LDAP)...)
	case "oidc":
		faults = append(faults, checkOIDC(*p.OIDC)...)
	default:
		faults = append(faults, errors.New("a provider is either ldap or oidc"))
	}
	return errors.Join(faults...)
}

// checkMapping requires valid group names.
func checkMapping(mapped map[string]string, prefix string) []error {
	var faults []error
	if len(mapped) > maxMapped {
		faults = append(faults, fmt.Errorf("%d groups are mapped; the limit is %d", len(mapped), maxMapped))
	}
	for _, to := range mapped {
		faults = append(faults, auth.CheckName(to))
	}
	if prefix != "" {
		faults = append(faults, auth.CheckName(prefix))
	}
	return faults
}

// rootsOf returns the CAs in a PEM text. For an empty text it returns nil, which stands for the system's CAs. With an
// error it returns a pool that trusts nothing.
func rootsOf(text string) (*x509.CertPool, error) {
	if text == "" {
		return nil, nil
	}
	pool := x509.NewCertPool()
	if len(text) > maxCA || !pool.AppendCertsFromPEM([]byte(text)) {
		return x509.NewCertPool(), fmt.Errorf("the CA must be a PEM certificate of at most %d bytes", maxCA)
	}
	return pool, nil
}

// externalID returns a short hash of a user's permanent ID, since each token carries it.
func externalID(id string) string {
	sum := sha256.Sum256([]byte(id))
	return base64.RawURLEncoding.EncodeToString(sum[:15])
}

// CA returns the PEM of the provider's CA, or "" for the system's CAs.
func (p Provider) CA() string {
	switch {
	case p.LDAP != nil:
		return p.LDAP.CA
	case p.OIDC != nil:
		return p.OIDC.CA
	}
	return ""
}

// LastExpiry returns when the last certificate of a PEM text expires, or zero if there is none.
func LastExpiry(text string) (end time.Time) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && c.NotAfter.After(end) {
			end = c.NotAfter
		}
	}
	return end
}
