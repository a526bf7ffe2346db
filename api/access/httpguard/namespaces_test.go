package httpguard

import (
	"strings"
	"testing"

	"pier/api/access/auth"
	"pier/api/request"
)

func TestChooseNamespacePicksOnlyNamespacesTheCallerManages(t *testing.T) {
	snap := &Snapshot{Permissions: auth.NewPermissions(true, nil, []auth.Grant{
		{Subject: "root", Right: auth.Admin, Pattern: "**"},
		{Subject: "olga", Right: auth.Owner, Pattern: "a/**"},
		{Subject: "olga", Right: auth.Owner, Pattern: "a/web/**"},
		{Subject: "olga", Right: auth.Owner, Pattern: "b/**"},
	})}

	const refused = "(refused)"
	for _, c := range []struct{ user, requested, patterns, want string }{
		{"root", "", "a/**", ""},
		{"root", "a", "a/**", "a"},
		{"root", "a", "b/**", refused},
		{"olga", "", "a/web/x", "a"},
		{"olga", "b/web/**", "", "b/web"},
		{"olga", "", "", refused},
		{"olga", "", "a/x b/x", refused},
		{"olga", "c", "", refused},
		{"olga", "**", "", refused},
		{"bob", "", "a/x", refused},
	} {
		s := &Session{Request: &request.Info{}, snapshot: snap, caller: auth.Caller{Kind: auth.KindUser, Name: c.user}}

		got, err := s.ChooseNamespace(c.requested, strings.Fields(c.patterns)...)
		if err != nil {
			got = refused
		}
		if string(got) != c.want {
			t.Errorf("ChooseNamespace for %+v = %q, %v, want %q", c, got, err, c.want)
		}
	}
}
