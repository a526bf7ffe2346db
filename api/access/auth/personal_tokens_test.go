package auth

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestPersonalTokenLogsInOnlyItsOwnerUntilItExpires(t *testing.T) {
	authenticator, clock := newTestAuthenticator(t)
	valid, validSecret := NewSecret()
	expired, expiredSecret := NewSecret()
	unknown, _ := NewSecret()
	expiredSecret.Expires = clock.now()

	perms := NewPermissions(true, []Principal{
		{Name: "alice", Kind: KindUser, Tokens: []PersonalToken{{Secret: validSecret}, {Secret: expiredSecret}}},
		{Name: "bob", Kind: KindUser},
	}, nil)

	for _, test := range []struct {
		name, user, text string
		wantKnown        bool
		wantErr          error
		wantToken        string
	}{
		{name: "a valid token", user: "alice", text: valid, wantKnown: true, wantToken: validSecret.ID},
		{name: "an expired token", user: "alice", text: expired, wantKnown: true, wantErr: ErrWrongLogin},
		{name: "an unknown token", user: "alice", text: unknown},
		{name: "another user's token", user: "bob", text: valid},
	} {
		caller, known, err := authenticator.LoginWithToken(t.Context(), perms, test.user, test.text, "192.0.2.1")
		if known != test.wantKnown || !errors.Is(err, test.wantErr) || caller.PersonalToken != test.wantToken {
			t.Errorf("%s: LoginWithToken = %+v, %t, %v, want the token %q, %t and %v",
				test.name, caller, known, err, test.wantToken, test.wantKnown, test.wantErr)
		}
	}
}

func TestPersonalTokensHaveOnlyEverydayPermissions(t *testing.T) {
	perms := NewPermissions(true, []Principal{{Name: "root", Kind: KindUser}}, []Grant{allow("root", Admin, "**")})

	for readOnly, want := range map[bool][]Right{false: {Pull, Push, Delete, Report, Scan}, true: {Pull}} {
		caller := Caller{Kind: KindUser, Name: "root", PersonalToken: "1", ReadOnly: readOnly}

		for _, right := range []Right{Pull, Push, Delete, Admin, Backup, Monitor, Report, Scan} {
			if _, got := perms.Decide(caller, right, "app"); got != slices.Contains(want, right) {
				t.Errorf("a token that is read-only (%t) has %s: %t, want only %v", readOnly, right, got, want)
			}
		}
	}
}

func TestTokensOfOpenIDUsersAreShortAndCarryTheirGroups(t *testing.T) {
	const day = 24 * time.Hour
	perms := NewPermissions(true, []Principal{{Name: "alice", Groups: []string{"local"}}}, nil,
		corp(), Provider{Name: "openid"})

	for _, test := range []struct {
		provider string
		longest  time.Duration
		groups   []string
	}{{"", 365 * day, nil}, {"corp", 365 * day, nil}, {"openid", 30 * day, []string{"remote"}}} {
		caller := Caller{Kind: KindUser, Name: "alice", Provider: test.provider, Groups: []string{"local", "remote"}}

		longest, groups := perms.LongestToken(caller, false), perms.ProviderGroups(caller)
		if longest != test.longest || !slices.Equal(groups, test.groups) {
			t.Errorf("a token with the provider %q lasts %v and stores %v, want %v and %v",
				test.provider, longest, groups, test.longest, test.groups)
		}
	}
}

func TestTokenWorksUnderTheNamesOfItsOwner(t *testing.T) {
	perms := NewPermissions(true, nil, nil, corp(), Provider{Name: "openid"})

	for _, test := range []struct {
		provider, name string
		want           bool
		wantLookup     string // the name that the directory must confirm
	}{
		{"", "alice", true, ""},
		{"", "Alice", false, ""},
		{"openid", "Alice", true, ""},
		{"openid", "bob", false, ""},
		{"corp", "Alice", true, ""},
		{"corp", "alice@example.org", true, "alice@example.org"},
	} {
		got, ok := perms.UnderName(Caller{Name: "alice", Provider: test.provider}, test.name)
		if ok != test.want || got.ExternalName != test.wantLookup {
			t.Errorf("alice of the provider %q under the name %s = %t with the lookup %q, want %t and %q",
				test.provider, test.name, ok, got.ExternalName, test.want, test.wantLookup)
		}
	}
}

func TestOnlyAFullLoginManagesItsAccount(t *testing.T) {
	for _, test := range []struct {
		name   string
		caller Caller
		want   bool
	}{
		{"a user", Caller{Kind: KindUser}, true},
		{"a robot", Caller{Kind: KindRobot}, false},
		{"a personal token", Caller{Kind: KindUser, PersonalToken: "1"}, false},
		{"a certificate", Caller{Kind: KindUser, Certificate: true}, false},
		{"an access token for the account", Caller{Kind: KindUser, Scope: tokenScopeOf([]Scope{AccountScope()})}, true},
		{"another access token", Caller{Kind: KindUser, Scope: tokenScopeOf([]Scope{CatalogScope()})}, false},
	} {
		if got := test.caller.OwnsAccount(); got != test.want {
			t.Errorf("%s: OwnsAccount = %t, want %t", test.name, got, test.want)
		}
	}
}

func TestSecretsAreRecognizedAndLeadToTheirOwner(t *testing.T) {
	text, secret := NewSecret()
	other, _ := NewSecret()
	perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot, Secrets: []Secret{secret}}}, nil)

	for _, test := range []struct {
		text     string
		isSecret bool
		owner    string
	}{
		{text, true, "ci"},
		{other, true, ""},
		{text[:len(text)-1], false, ""},
		{strings.ToLower(text), false, ""},
	} {
		isSecret, owner := IsSecret(test.text), perms.OwnerOf(test.text)
		if isSecret != test.isSecret || owner != test.owner {
			t.Errorf("%s is a secret: %t, of %q; want %t and %q", test.text, isSecret, owner, test.isSecret, test.owner)
		}
	}
}
