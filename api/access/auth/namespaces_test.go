package auth

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pier/internal/pattern"
)

func TestOwnsAcceptsOnlyOwnersOfTheNamespace(t *testing.T) {
	perms := NewPermissions(true, nil, []Grant{allow("olga", Owner, "team/**"), allow("chief", Admin, "team/**")})

	for _, c := range []struct {
		caller    Caller
		namespace pattern.Namespace
		want      bool
	}{
		{Caller{Name: "olga"}, "team", true},
		{Caller{Name: "olga"}, "team/web", true},
		{Caller{Name: "olga"}, "teams", false},
		{Caller{Name: "olga"}, "", false},
		{Caller{Name: "olga", Scope: &TokenScope{Cluster: true}}, "team", true},
		{Caller{Name: "olga", Scope: &TokenScope{}}, "team", false},
		{Caller{Name: "olga", PersonalToken: "id"}, "team", false},
		{Caller{Name: "chief"}, "team", false},
	} {
		c.caller.Kind = KindUser
		if got := perms.Owns(c.caller, c.namespace); got != c.want {
			t.Errorf("Owns(%+v, %q) = %t, want %t", c.caller, c.namespace, got, c.want)
		}
	}
}

func TestGrantsCantLiftTheLimitsOfANamespaceRobot(t *testing.T) {
	accounts := []Principal{{Name: "team-ci", Kind: KindRobot, Namespace: "team", Groups: []string{"ops"}}}
	perms := NewPermissions(true, accounts, []Grant{
		allow("team-ci", Push, "team/**"), allow("team-ci", Admin, "**"), allow("team-ci", Owner, "other/**"),
		allow("group:ops", Admin, "**"), allow(Authenticated, Push, "base/**"), allow(Authenticated, Monitor, "**"),
		allow(Anonymous, Delete, "base/**"),
	})
	robot, _ := perms.Active("team-ci", time.Now())

	for repo, allowed := range map[string]Right{"team/app": Pull | Push, "base/go": Pull, "other/app": 0, "team": 0} {
		for right := Pull; right <= Owner; right <<= 1 {
			if perms.HasOnCluster(robot, right) {
				t.Errorf("HasOnCluster(%s) for a namespace's robot = true, want false", right)
			}

			_, got := perms.Decide(robot, right, repo)
			if !right.IsClusterWide() && got != (allowed&right != 0) {
				t.Errorf("the robot has %s on %s: %t, want %t", right, repo, got, !got)
			}
		}
	}

	if perms.OwnsAny(robot) {
		t.Error("OwnsAny for a namespace's robot = true, want false")
	}
}

func TestOwnersGroupsDontDisplaceOthers(t *testing.T) {
	groups := []string{"y", "z"}
	grants := []Grant{allow("group:y", Pull, "other/**"), allow("group:z", Admin, "**")}
	delegated := map[string][]pattern.Namespace{"y": {"other"}}
	for i := range 2 * maxTokenGroups {
		group := fmt.Sprint("a", i)
		groups = append(groups, group)
		grants = append(grants, allow(GroupSubject(group), Pull, "team/**"))
		delegated[group] = []pattern.Namespace{"team"}
	}

	perms := NewPermissions(true, nil, grants).WithDelegatedGroups(delegated)
	kept := boundGroups(perms.SortByGrants(groups))
	if kept[0] != "z" || !slices.Contains(kept, "y") {
		t.Errorf("the token has the groups %v, want z first, and y included", kept)
	}
}

func TestAllowanceIsSharedOnlyWithinATeam(t *testing.T) {
	perms := NewPermissions(true, nil, []Grant{
		allow("group:pay", Owner, "pay/**"), allow("bob", Owner, "pay/eu/**"), allow("group:shop", Owner, "shop/**"),
	})

	for want, groups := range map[string][]string{"pay/**": {"pay"}, "bob": {"shop"}} {
		if got := perms.AllowanceOf(Caller{Name: "bob", Kind: KindUser, Groups: groups}); got != want {
			t.Errorf("with the groups %v, the allowance is %q, want %q", groups, got, want)
		}
	}
}

func TestTeamIsTheOutermostNamespaceThatAnAdministratorHasGivenAway(t *testing.T) {
	perms := NewPermissions(true, nil, []Grant{
		allow("alice", Owner, "corp/pay/**"), allow("bob", Owner, "corp/pay/eu/**"),
		{Subject: "carol", Right: Owner, Pattern: "shop/web/**", Delegated: true},
	})

	for namespace, want := range map[pattern.Namespace]pattern.Namespace{
		"corp/pay": "corp/pay", "corp/pay/eu": "corp/pay", "corp/payroll": "corp", "shop/web": "shop",
	} {
		if got := perms.TeamOf(namespace); got != want {
			t.Errorf("TeamOf(%s) = %s, want %s", namespace, got, want)
		}
	}
}

func TestGroupOfSeveralTeamsTakesItsEarliestTurn(t *testing.T) {
	perms := NewPermissions(true, nil, nil).WithDelegatedGroups(map[string][]pattern.Namespace{
		"a": {"pay"}, "b": {"pay"}, "both": {"pay", "shop"},
	})

	groups := []string{"a", "b", "both"}
	perms.prioritize(groups)
	if want := []string{"a", "both", "b"}; !slices.Equal(groups, want) {
		t.Errorf("the groups are in the order %v, want %v", groups, want)
	}
}
