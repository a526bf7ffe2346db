package sso

import (
	"encoding/json"
	"strings"
	"testing"
)

// providerFrom returns the provider that results from decoding several JSON documents on top of each other.
func providerFrom(t *testing.T, documents ...string) (p Provider) {
	t.Helper()
	for _, document := range documents {
		if err := json.Unmarshal([]byte(document), &p.Provider); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func TestOnlySomeProviderEditsKeepUsersLoggedIn(t *testing.T) {
	const (
		mapped    = `{"oidc":{"id_tokens":true,"map":{"A":"a","B":"shared","C":"shared"}}}`
		automatic = `{"oidc":{"all":true},"require_groups":["a","b"]}`
		directory = `{"ldap":{"urls":["one"],"groups":{"map":{"cn=a,o=x":"a"}}}}`
	)

	for _, test := range []struct{ old, edit, want string }{
		{mapped, `{}`, "everyone"},
		{mapped, `{"oidc":{"client_secret":"s","ca":"c","scopes":["s"],"groups_claim":"groups"}}`, "everyone"},
		{mapped, `{"oidc":{"map":{"D":"a"},"all":true}}`, "everyone"},
		{mapped, `{"oidc":{"map":{"A":"b"}}}`, ""},
		{mapped, `{"oidc":{"map":null}}`, ""},
		{mapped, `{"oidc":{"issuer":"i"}}`, ""},
		{mapped, `{"oidc":{"client_id":"c"}}`, ""},
		{mapped, `{"oidc":{"name_claim":"email"}}`, ""},
		{mapped, `{"oidc":{"groups_claim":"roles"}}`, ""},
		{mapped, `{"oidc":{"id_tokens":false}}`, ""},
		{mapped, `{"oidc":null,"ldap":{}}`, ""},
		{mapped, `{"oidc":null}`, ""},
		{mapped, `{"require_groups":["A","B","unmapped"]}`, "a"},
		{automatic, `{"require_groups":["a","b","c"]}`, "everyone"},
		{automatic, `{"require_groups":null}`, "everyone"},
		{automatic, `{"require_groups":["b"]}`, "b"},
		{automatic, `{"oidc":{"map":{"acme:platform":"platform"}}}`, "everyone"},
		{automatic, `{"oidc":{"map":{"a":"renamed"}}}`, ""},
		{automatic, `{"oidc":{"prefix":"x-"}}`, ""},
		{directory, `{"ldap":{"urls":["two","one"],"bind_password":"s","groups":{"map":{"cn=b":"b"}}}}`, "everyone"},
		{directory, `{"ldap":{"urls":["two"]}}`, ""},
		{directory, `{"ldap":{"filter":"(mail={user})"}}`, ""},
		{directory, `{"require_groups":["CN=A, o=x"]}`, "a"},
		{`{"ldap":{"urls":["one"],"groups":{"all":true}}}`, `{"require_groups":["cn=a,o=x"]}`, ""},
	} {
		got := "everyone"
		if reason, spared := Revocation(providerFrom(t, test.old), providerFrom(t, test.old, test.edit)); reason != "" {
			got = strings.Join(spared, " ")
		}
		if got != test.want {
			t.Errorf("editing %s with %s spares %q, want %q", test.old, test.edit, got, test.want)
		}
	}
}

func TestScopesFollowTheSettings(t *testing.T) {
	for _, test := range []struct{ settings, announced, want string }{
		{`{"oidc":{}}`, "groups", "openid profile"},
		{`{"oidc":{"all":true}}`, "groups", "openid profile groups"},
		{`{"oidc":{"all":true}}`, "email", "openid profile"},
		{`{"oidc":{},"require_groups":["a"]}`, "groups", "openid profile groups"},
		{`{"oidc":{"scopes":["groups"]}}`, "", "openid groups profile"},
		{`{"oidc":{"all":true,"scopes":["openid","own"]}}`, "groups", "openid own"},
	} {
		if got := strings.Join(providerFrom(t, test.settings).scopes([]string{test.announced}), " "); got != test.want {
			t.Errorf("the scopes for %s with %q announced = %q, want %q", test.settings, test.announced, got, test.want)
		}
	}
}
