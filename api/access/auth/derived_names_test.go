package auth

import (
	"errors"
	"testing"
)

func TestNamespacesRobotDoesNotHideADirectoryUser(t *testing.T) {
	l, _, directory := withFakeProvider(t, "team-x:right one")
	text, secret := NewSecret()
	robot := Principal{Name: "team-x", Kind: KindRobot, Namespace: "team", Secrets: []Secret{secret}}
	perms := NewPermissions(true, []Principal{robot}, []Grant{allow("team-x", Push, "team/**")}, corp())

	caller, err := l.Login(t.Context(), perms, "team-x", text, "192.0.2.1")
	if asked := directory.takeCalls(); err != nil || caller.Kind != KindRobot || len(asked) > 0 {
		t.Fatalf("login with the robot's secret = %+v, %v with the directory calls %q, want the robot and no calls",
			caller, err, asked)
	}

	user, err := l.Login(t.Context(), perms, "team-x", "right one", "192.0.2.1")
	if err != nil || user.Kind != KindUser || !IsDerivedName(user.Name) || user.ExternalName != "team-x" {
		t.Fatalf("login with the directory password = %+v, %v, want a user with a name derived from team-x", user, err)
	}
	if _, ok := perms.Renew(user, l.now()); !ok {
		t.Error("Renew refused the directory user who is named like a robot, want success")
	}
	if _, ok := perms.Decide(user, Pull, "team/app"); ok {
		t.Error("the directory user may pull team/app like the robot with the same name, want the pull denied")
	}

	disabled := Principal{Name: user.Name, Kind: KindUser, Provider: "corp", Disabled: true}
	withoutRobot := NewPermissions(true, []Principal{disabled}, nil, corp())
	if _, err := l.Login(t.Context(), withoutRobot, "team-x", "right one", "192.0.2.1"); !errors.Is(err, ErrWrongLogin) {
		t.Errorf("after the robot was removed, the disabled user gets %v, want ErrWrongLogin", err)
	}
}
