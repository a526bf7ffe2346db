package sso

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/cafile"
)

// Provider holds the settings of an LDAP or OpenID identity provider.
type Provider struct {
	client.Provider
	// Generation is the version number of the settings, and changes whenever they do.
	Generation uint64
}

const (
	// maxURLs is the maximum number of servers in an LDAP provider.
	maxURLs = 8
	// maxMapped is the maximum number of group mappings in a provider.
	maxMapped = 1000
)

// errCredentialsInURL deliberately doesn't quote the URL.
var errCredentialsInURL = errors.New("the URL must not contain credentials")

// Decode decodes a provider from its JSON document in the replicated state. It returns an error if the JSON is
// malformed or the settings fail [Check]. Unknown fields are an error too, because a later version of Pier may use them
// to restrict who can log in.
func Decode(name string, body []byte, generation uint64) (Provider, error) {
	p := Provider{Generation: generation}
	if err := decodeStrict(body, &p.Provider); err != nil {
		return p, err
	}

	p.Name = name
	return p, Check(p.Provider)
}

// decodeStrict decodes JSON into v, and rejects unknown fields.
func decodeStrict(body []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	return decoder.Decode(v)
}

// Check validates a provider's settings without contacting the provider. The error lists every problem that it finds.
func Check(p client.Provider) error {
	errs := []error{auth.CheckName(p.Name)}

	switch p.Kind() {
	case "ldap":
		errs = append(errs, checkLDAP(*p.LDAP)...)
	case "oidc":
		errs = append(errs, checkOIDC(*p.OIDC)...)
	default:
		errs = append(errs, errors.New("a provider must be either ldap or oidc"))
	}

	for _, group := range p.RequireGroups {
		if p.LDAP != nil {
			errs = append(errs, checkDN("the required group", group))
		} else if group == "" {
			errs = append(errs, errors.New("the name of a required group is empty"))
		}
	}

	return errors.Join(errs...)
}

// checkMapping checks that a group mapping isn't too large, and that its targets and prefix are valid group names.
func checkMapping(mapping map[string]string, prefix string) []error {
	var errs []error
	if len(mapping) > maxMapped {
		errs = append(errs, fmt.Errorf("%d groups are mapped; the limit is %d", len(mapping), maxMapped))
	}

	for _, group := range mapping {
		errs = append(errs, auth.CheckName(group))
	}
	if prefix != "" {
		errs = append(errs, auth.CheckName(prefix))
	}

	return errs
}

// rootsOf parses PEM-encoded CA certificates. For an empty string it returns nil, which makes crypto/tls use the
// system's CAs. On error the pool holds at most the valid certificates, so it is safe to ignore the error.
func rootsOf(text string) (*x509.CertPool, error) {
	if text == "" {
		return nil, nil
	}

	pool := x509.NewCertPool()
	if len(text) > maxCA {
		return pool, fmt.Errorf("the CA must be a PEM certificate of at most %d bytes", maxCA)
	}

	return pool, cafile.AddTo(pool, text)
}

// externalID hashes the permanent ID that a provider has assigned to a user. The hash is kept short because every token
// that Pier issues to the user contains it.
func externalID(id string) string {
	sum := sha256.Sum256([]byte(id))
	return base64.RawURLEncoding.EncodeToString(sum[:15])
}

// CA returns the provider's CA certificates in PEM format, or "" if the provider uses the system's CAs.
func (p Provider) CA() string {
	switch {
	case p.LDAP != nil:
		return p.LDAP.CA
	case p.OIDC != nil:
		return p.OIDC.CA
	}
	return ""
}

// LastExpiry returns the latest expiry time among the certificates in PEM-encoded text. It returns the zero time if the
// text contains no certificate.
func LastExpiry(text string) time.Time {
	certificates, _ := cafile.Certificates(text)

	var latest time.Time
	for _, cert := range certificates {
		if cert.NotAfter.After(latest) {
			latest = cert.NotAfter
		}
	}

	return latest
}
