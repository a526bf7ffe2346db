package auth

import (
	"errors"
	"strings"
	"testing"
)

func TestImportedCredentialsAreNotSentToLDAP(t *testing.T) {
	authenticator, _, directory := withFakeProvider(t, "pay-ci:own")
	text := strings.Repeat("x", minImportedSecret)
	secret, _ := ImportSecret("pay-ci", text)
	robot := Principal{Name: "pay-ci", Login: "robot-ci", Kind: KindRobot, Namespace: "pay", Secrets: []Secret{secret}}
	perms := NewPermissions(true, []Principal{robot}, nil, corp())

	for _, name := range []string{robot.Name, robot.Login} {
		if caller, err := authenticator.Login(t.Context(), perms, name, text, "::1"); caller.Name != robot.Name {
			t.Errorf("login as %s = %q, %v, want the robot", name, caller.Name, err)
		}
	}
	if _, err := authenticator.Login(t.Context(), perms, robot.Login, "own", "::1"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("the robot's login with a directory's password = %v, want %v", err, ErrWrongLogin)
	}
	if calls := directory.takeCalls(); len(calls) > 0 {
		t.Errorf("calls to the directory = %q, want none", calls)
	}

	if name := perms.accountNameOf(Caller{Name: robot.Login, Provider: "corp", ExternalID: "1"}); !IsDerivedName(name) {
		t.Errorf("account name of a provider's user who has a robot's login name = %s, want a derived name", name)
	}
}

func TestSharedSecretIdentifiesNoAccount(t *testing.T) {
	text, secret := NewSecret()
	robots := []Principal{{Name: "a", Secrets: []Secret{secret}}, {Name: "b", Secrets: []Secret{secret}}}
	if owner := NewPermissions(true, robots, nil).OwnerOf(text); owner != "" {
		t.Errorf("owner of a shared secret = %s, want none", owner)
	}
}
