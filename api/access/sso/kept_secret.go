package sso

import (
	"errors"
	"slices"

	"pier/api/client"
)

// KeepSecret returns a copy of changed that has the bind password or client secret of old. It fails unless the secret
// would still go to the same servers, because an administrator could otherwise learn it by naming their own server.
func KeepSecret(old, changed client.Provider) (client.Provider, error) {
	kept := changed.Shown()

	switch {
	case old.LDAP != nil && kept.LDAP != nil && isSameDirectory(*old.LDAP, *kept.LDAP):
		kept.LDAP.BindPassword = old.LDAP.BindPassword
	case old.OIDC != nil && kept.OIDC != nil && isSameClient(*old.OIDC, *kept.OIDC):
		kept.OIDC.ClientSecret = old.OIDC.ClientSecret
	default:
		return client.Provider{}, errors.New("a new server, account or TLS setting needs the provider's secret again")
	}

	return kept, nil
}

func isSameDirectory(old, changed client.LDAP) bool {
	isNew := func(url string) bool { return !slices.Contains(old.URLs, url) }
	hasSameTLS := old.CA == changed.CA && old.Insecure == changed.Insecure
	return hasSameTLS && old.BindDN == changed.BindDN && !slices.ContainsFunc(changed.URLs, isNew)
}

func isSameClient(old, changed client.OIDC) bool {
	hasSameTLS := old.CA == changed.CA && old.Insecure == changed.Insecure
	return hasSameTLS && old.Issuer == changed.Issuer && old.ClientID == changed.ClientID
}
