package auth

import (
	"strings"
	"testing"
)

func TestNewReadersAreNamedByTheirWidestSubject(t *testing.T) {
	perms := NewPermissions(true, []Principal{
		{Name: "alice", Kind: KindUser, Groups: []string{"dev"}}, {Name: "bob", Kind: KindUser},
		{Name: "gone", Kind: KindUser, Disabled: true},
	}, []Grant{
		allow(Anonymous, Pull, "public/**"), allow(Authenticated, Pull, "internal/**"), allow("group:dev", Pull, "dev/**"),
		allow("bob", Pull, "bob/**"), allow("gone", Pull, "bob/**"), allow("archive", Backup, "**"),
	})

	for _, test := range []struct{ from, to, want string }{
		{"private/app", "public/app", "anonymous"},
		{"private/app", "internal/app", "authenticated"},
		{"private/app", "dev/app", "group:dev"},
		{"private/app", "bob/app", "bob"},
		{"public/app", "bob/app", ""},
		{"", "bob/app", "bob"},
	} {
		var got []string
		for _, reader := range NewReaders(Audience{perms, test.from}, Audience{perms, test.to}) {
			got = append(got, reader.Subject)
		}

		if strings.Join(got, " ") != test.want {
			t.Errorf("the new readers of an image from %q in %s = %v, want %q", test.from, test.to, got, test.want)
		}
	}
}
