package auth

import (
	"errors"
	"testing"
	"time"
)

func TestCallersAreWarnedOfTheCredentialsThatTheyUsed(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1_000_000, 0)
	soon := now.Add(day)

	perms := NewPermissions(true, []Principal{
		{Name: "ending", Kind: KindRobot, Expires: now.Add(14*day - time.Second), Secrets: make([]Secret, 1)},
		{Name: "lasting", Kind: KindRobot, Expires: now.Add(14 * day)},
		{Name: "rotated", Kind: KindRobot, Secrets: make([]Secret, 2)},
		{Name: "alice", Kind: KindUser, Tokens: []PersonalToken{
			{Name: "laptop", ID: "1", Expires: soon},
			{Name: "server", ID: "2", Expires: now.Add(30 * day)},
		}},
	}, nil)

	for _, test := range []struct {
		name   string
		caller Caller
		want   string
	}{
		{"a robot with less than two weeks", Caller{Kind: KindRobot, Name: "ending"}, "the robot ending"},
		{"a robot with two weeks", Caller{Kind: KindRobot, Name: "lasting"}, ""},
		{"a replaced secret", Caller{Kind: KindRobot, Name: "rotated", Until: soon}, "this old secret of rotated"},
		{"a robot's only secret", Caller{Kind: KindRobot, Name: "ending", Until: soon}, "the robot ending"},
		{"a CI job", Caller{Kind: KindRobot, Name: "rotated", Until: soon, Provider: "rule:ci"}, ""},
		{"a personal token", Caller{Kind: KindUser, Name: "alice", PersonalToken: "1"}, "the personal token laptop"},
		{"another personal token", Caller{Kind: KindUser, Name: "alice", PersonalToken: "2"}, ""},
		{"a password", Caller{Kind: KindUser, Name: "alice", Until: soon}, ""},
	} {
		expiry, isNear := perms.NearExpiry(test.caller, now)
		if isNear != (test.want != "") || isNear && expiry.What != test.want {
			t.Errorf("%s: NearExpiry = %q, %t, want a warning about %q", test.name, expiry.What, isNear, test.want)
		}
	}
}

func TestOnlyTheRightSecretLearnsThatItHasExpired(t *testing.T) {
	authenticator, clock := newTestAuthenticator(t)
	text, secret := NewSecret()
	secret.Expires = clock.now()
	perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot, Secrets: []Secret{secret}}}, nil)

	for password, want := range map[string]bool{text: true, "a guess": false} {
		_, err := authenticator.Login(t.Context(), perms, "ci", password, "192.0.2.1")
		if _, isExpired := errors.AsType[*ExpiredError](err); err == nil || isExpired != want {
			t.Errorf("the login with %q = %v, want a refusal that mentions the expiry: %t", password, err, want)
		}
	}
}
