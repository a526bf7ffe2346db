package apitest

import (
	"pier/api/client"
	"pier/test/kit/oidc"
)

// ProviderOf returns the settings with which Pier uses a Company under the name "corp", with all its groups.
func ProviderOf(c *oidc.Company) client.Provider {
	return client.Provider{Name: "corp", OIDC: &client.OIDC{Issuer: c.URL, ClientID: "pier", Insecure: true, All: true}}
}

// CodeOf returns what a browser brings back from a user's login at the provider of ProviderOf.
func CodeOf(user string) client.LoginCode {
	return client.LoginCode{Provider: "corp", Code: user, Redirect: "http://127.0.0.1/", Verifier: "v", Nonce: oidc.Nonce}
}
