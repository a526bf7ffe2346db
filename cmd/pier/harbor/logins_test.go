package harbor

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestOpenIDUsersAreListedAndOnlyAdmittedGroupsGetGrants(t *testing.T) {
	tr := newTranslation(nil)
	tr.settings = configuration{"auth_mode": {"oidc_auth"}, "oidc_auto_onboard": {true}, "oidc_group_filter": {"^dev"}}

	tr.addUsers([]user{{Username: "First_Last", IsAdmin: true}, {Username: "leaver"}})
	tr.addMembers(&tr.global, project{Name: "team"}, []member{
		{Name: "leaver", Type: "u", Role: "projectAdmin"},
		{Name: "developers", Type: "g", Role: "developer"},
		{Name: "contractors", Type: "g", Role: "developer"},
	})

	if grants := tr.global.Grants; len(grants) != 1 || grants[0].Subject != "group:developers" {
		t.Errorf("grants = %v, want only that of the developers", grants)
	}

	want := "[{First_Last admin ** } {leaver owner team/** }]"
	if got := fmt.Sprint(tr.ManualGrants); got != want {
		t.Errorf("listed grants = %s, want %s", got, want)
	}
}

func TestLoginRestrictionsAreListedWithoutSecrets(t *testing.T) {
	for mode, name := range map[string]string{
		"ldap_auth": "ldap_filter",
		"oidc_auth": "oidc_group_filter",
		"uaa_auth":  "uaa_endpoint",
		"http_auth": "http_authproxy_endpoint",
		"db_auth":   "session_timeout",
	} {
		tr := newTranslation(nil)
		tr.settings = configuration{
			"auth_mode": {mode}, name: {"a\nb"}, "uaa_client_secret": {"secret"}, "ldap_search_password": {"secret"},
		}
		tr.listLoginSettings()

		if want := map[string]string{name: "a\nb"}; !maps.Equal(tr.LoginSettings, want) {
			t.Errorf("login settings with %s = %q, want %q", mode, tr.LoginSettings, want)
		}
		if comments := tr.global.Omitted; len(comments) != 1 || strings.Contains(comments[0], "\n") {
			t.Errorf("comments with %s = %q, want one line", mode, comments)
		}
	}
}
