package auth

import (
	"fmt"
	"testing"
)

func TestScanLiesBetweenPullAndPush(t *testing.T) {
	if !Scan.Includes(Pull) || Scan.Includes(Push) || !Push.Includes(Scan) || Pull.Includes(Scan) {
		t.Error("the permissions are in another order, want push to imply scan, and scan to imply pull")
	}

	perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot}}, []Grant{allow("ci", Push, "**")})
	for asked, want := range map[Right]bool{Pull: false, Scan: true, Push: true} {
		caller := activeCaller(t, perms, "ci")
		caller.Scope = tokenScopeOf([]Scope{RepositoryScope("app", asked)})

		_, mayScan := perms.Decide(caller, Scan, "app")
		if mayScan != want {
			t.Errorf("a token with the scope for %s may scan: %t, want %t", asked, mayScan, want)
		}
	}
}

func TestScopeForPushesIncludesPulls(t *testing.T) {
	for right, want := range map[Right]string{Push: "repository:app:pull,push", Delete: "repository:app:delete"} {
		if got := RepositoryScope("app", right).String(); got != want {
			t.Errorf("the scope for %s = %s, want %s", right, got, want)
		}
	}
}

func TestOnlyCallersWithoutAnotherPermissionReadOnlyToScan(t *testing.T) {
	for right, want := range map[Right]bool{Scan: true, Pull: false, Push: false, Admin: false} {
		perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot}},
			[]Grant{allow("ci", Scan, "**"), allow("ci", right, "app"), allow(Anonymous, Pull, "**")})

		if got := perms.ReadsOnlyToScan(activeCaller(t, perms, "ci"), "app"); got != want {
			t.Errorf("a scanner that also has %s reads only to scan: %t, want %t", right, got, want)
		}
	}
}

func TestScannerThatAsksToPushMayScan(t *testing.T) {
	perms := NewPermissions(true, []Principal{{Name: "ci", Kind: KindRobot}}, []Grant{allow("ci", Scan, "**")})

	for asked, want := range map[Right]string{Push: "[repository:app:pull,scan]", Delete: "[]"} {
		got := perms.FilterScopes(activeCaller(t, perms, "ci"), []Scope{RepositoryScope("app", asked)})
		if fmt.Sprint(got) != want {
			t.Errorf("a scanner that asks for %s gets %v, want %s", asked, got, want)
		}
	}
}
