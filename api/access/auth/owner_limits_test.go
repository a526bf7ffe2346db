package auth

import "testing"

func TestOwnersGrantAnonymousOnlyPullAndOnlyIfAllowed(t *testing.T) {
	for _, test := range []struct {
		subject, right   string
		mayPublish, want bool
	}{
		{"alice", "push", false, true},
		{Anonymous, "pull", true, true},
		{Anonymous, "pull", false, false},
		{Anonymous, "push", true, false},
	} {
		if err := CheckOwnersGrant(test.subject, test.right, test.mayPublish); (err == nil) != test.want {
			t.Errorf("CheckOwnersGrant(%s, %s, %t) = %v, want success: %t",
				test.subject, test.right, test.mayPublish, err, test.want)
		}
	}
}

func TestRobotsOfANamespaceCantTakeOtherNames(t *testing.T) {
	for name, want := range map[string]bool{
		"shop-ci": true, "pay-ci": false, "shop-ci--0123456789": false, "shop-a.b": false, "shop-a@b": false,
	} {
		if err := CheckRobotName("shop", name); (err == nil) != want {
			t.Errorf("CheckRobotName(shop, %s) = %v, want success: %t", name, err, want)
		}
	}
}

func TestOwnersCantExemptOutsideRobotsFromTheAdministratorsRules(t *testing.T) {
	delegated := func(subject string) Grant {
		return Grant{Subject: subject, Right: Push, Pattern: "shop/**", Delegated: true}
	}
	perms := NewPermissions(true, []Principal{
		{Name: "alice", Kind: KindUser}, {Name: "stranger", Kind: KindUser}, {Name: "production", Kind: KindRobot},
		{Name: "builder", Kind: KindRobot}, {Name: "shop-ci", Kind: KindRobot, Namespace: "shop"},
	}, []Grant{
		delegated("alice"), delegated("production"), delegated("shop-ci"), delegated(Authenticated),
		allow("builder", Push, "shop/**"),
	})

	for _, test := range []struct {
		name                   string
		ofAdministrators, want bool
	}{
		{"alice", true, true},
		{"shop-ci", true, true},
		{"builder", true, true},
		{"production", true, false},
		{"production", false, true},
		{"stranger", false, false},
	} {
		got := perms.Exempts(activeCaller(t, perms, test.name), Push, "shop/app", test.ofAdministrators)
		if got != test.want {
			t.Errorf("%s is exempt from a rule (of the administrators: %t) = %t, want %t",
				test.name, test.ofAdministrators, got, test.want)
		}
	}
}

func TestRepositoriesHaveAnOwnerOnlyInsideANamespace(t *testing.T) {
	perms := NewPermissions(true, nil, []Grant{allow("alice", Owner, "shop/**")})

	for repo, want := range map[string]bool{"shop/app": true, "pay/app": false} {
		if got := perms.HasOwner(repo); got != want {
			t.Errorf("HasOwner(%s) = %t, want %t", repo, got, want)
		}
	}
}
