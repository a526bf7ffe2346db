package sso

import (
	"testing"

	"pier/api/client"
)

func TestPublicIssuerNeedsARequiredGroup(t *testing.T) {
	for _, test := range []struct {
		issuer string
		groups []string
		want   bool
	}{
		{"https://gitlab.com", nil, false},
		{"https://accounts.google.com/", nil, false},
		{"https://gitlab.com", []string{"acme"}, true},
		{"https://gitlab.example.org", nil, true},
	} {
		err := CheckAdmission(client.Provider{OIDC: &client.OIDC{Issuer: test.issuer}, RequireGroups: test.groups})
		if (err == nil) != test.want {
			t.Errorf("CheckAdmission of %s with the groups %q = %v, want success: %t", test.issuer, test.groups, err, test.want)
		}
	}
}
