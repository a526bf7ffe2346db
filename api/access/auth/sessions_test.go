package auth

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSessionsAreNumberedInTheOrderOfTheirStart(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)

	first, sibling, later := NewSession(now), NewSession(now), NewSession(now.Add(time.Second))
	if first/1e9 != 1_800_000_000 || first == sibling || later <= max(first, sibling) {
		t.Errorf("the sessions are %d, %d and a second later %d, want different numbers in that order", first, sibling, later)
	}
}

func TestOnlyEndedSessionsAreRefused(t *testing.T) {
	alice := Principal{Name: "alice", Kind: KindUser, Ended: EndedSessions{Through: 5, Later: []uint64{7}}}
	perms := NewPermissions(true, []Principal{alice}, nil)

	for session, want := range map[uint64]bool{0: true, 4: false, 5: false, 6: true, 7: false, 8: true} {
		caller := Caller{Kind: KindUser, Name: "alice", Session: session}

		current, got := perms.Renew(caller, time.Now())
		if got != want || perms.IsRevoked(caller, time.Now()) == want || (got && current.Session != session) {
			t.Errorf("session %d is renewed as %d: %t, want %t", session, current.Session, got, want)
		}
	}
}

func TestTokenWithoutANumberHasASessionToo(t *testing.T) {
	keys, err := NewKeys([][]byte{make([]byte, 32)})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1_800_000_000, 0)

	for use, want := range map[Use]uint64{UseRefresh: 1_800_000_000e9, UseSession: 1_800_000_000e9, UseAccess: 0} {
		token, issueErr := keys.Issue(use, Caller{Kind: KindUser, Name: "alice"}, nil, now, time.Hour)
		caller, verifyErr := keys.Verify(use, token.Text, now)
		if err := errors.Join(issueErr, verifyErr); err != nil || caller.Session != want {
			t.Errorf("the session of a token for %s = %d, %v, want %d", use, caller.Session, err, want)
		}
	}
}

// openIDUser returns permissions in which carol belongs to the provider, and a login of hers with the groups a and b.
func openIDUser(provider Provider, account Principal) (*Permissions, Caller) {
	account.Name = "carol"
	account.Kind = KindUser
	account.Provider = provider.Name
	account.ExternalID = "id"

	login := Caller{Kind: KindUser, Name: "carol", Provider: provider.Name, ExternalID: "id", Groups: []string{"a", "b"}}
	return NewPermissions(true, []Principal{account}, nil, provider), login
}

func TestSuspensionAffectsOnlyLoginsThroughOpenID(t *testing.T) {
	for _, test := range []struct{ suspended, ldap, certificate, want bool }{
		{false, false, false, true}, {true, false, false, false}, {true, true, false, true}, {true, false, true, true},
	} {
		perms, login := openIDUser(Provider{Name: "sso", Passwords: test.ldap}, Principal{Suspended: test.suspended})
		login.Certificate = test.certificate

		if _, got := perms.Renew(login, time.Now()); got != test.want || perms.IsRevoked(login, time.Now()) {
			t.Errorf("%+v is renewed: %t, want %t, and no revocation", test, got, test.want)
		}
	}
}

func TestRevalidationExplainsASuspension(t *testing.T) {
	perms, login := openIDUser(Provider{Name: "sso"}, Principal{Suspended: true})

	_, err := NewAuthenticator(time.Now, nil, Hasher{}).Revalidate(t.Context(), perms, login, "192.0.2.1")
	if _, ok := errors.AsType[*SuspendedError](err); !ok || !errors.Is(err, ErrWrongLogin) {
		t.Fatalf("Revalidate = %v, want a *SuspendedError that matches ErrWrongLogin", err)
	}
	if !strings.Contains(err.Error(), "sso no longer confirms the user carol") {
		t.Errorf("the message is %q, want it to name the provider and the user", err)
	}
}

func TestOnlyRenewalsAddGroupsToALogin(t *testing.T) {
	for _, test := range []struct {
		renewed, certificate bool
		reported, want       []string
	}{
		{false, false, []string{"b", "c"}, []string{"b"}},
		{true, false, []string{"b", "c"}, []string{"b", "c"}},
		{true, true, []string{"b", "c"}, []string{"b"}},
		{true, false, []string{""}, nil},
	} {
		perms, login := openIDUser(Provider{Name: "sso"}, Principal{Renewed: test.renewed, LoginGroups: test.reported})
		login.Certificate = test.certificate

		if current, _ := perms.Renew(login, time.Now()); !slices.Equal(current.Groups, test.want) {
			t.Errorf("%+v gives the groups %q, want %q", test, current.Groups, test.want)
		}
	}
}

func TestTokensOutlastASessionOnlyIfTheirOwnerIsRenewed(t *testing.T) {
	for renewed, want := range map[bool]time.Duration{true: 30 * 24 * time.Hour, false: 12 * time.Hour} {
		perms, login := openIDUser(Provider{Name: "sso"}, Principal{Renewed: renewed})
		if got := perms.LongestToken(login, true); got != want {
			t.Errorf("LongestToken with renewals: %t = %v, want %v", renewed, got, want)
		}
	}
}
