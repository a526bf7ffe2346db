package fsm

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestChangeGroupAddsAndRemovesMembersAtomically(t *testing.T) {
	s := accessState{t, open(t, filepath.Join(t.TempDir(), "state.db"))}
	s.mustChangeAccess(BootNode{ID: "n1", Epoch: 1})
	s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "ann", Groups: []string{"dev"}}})
	s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "bob", Groups: []string{"ops"}}})
	before := s.access().Principals

	wantGroups := func(want ...string) {
		t.Helper()
		for i, account := range s.access().Principals {
			if got := strings.Join(account.Groups, " "); got != want[i] {
				t.Errorf("groups of the account %s = %q, want %q", account.Name, got, want[i])
			}
		}
	}

	s.refused(ChangeGroup{Group: "ops", Members: []string{"ann", "nobody"}}, ErrPrincipalUnknown)
	wantGroups("dev", "ops")

	s.mustChangeAccess(ChangeGroup{Group: "ops", Members: []string{"ann", "bob", "ann"}})
	wantGroups("dev ops", "ops")

	// Joining the group changed ann's generation, so an edit based on her old record is refused. Bob was already a member,
	// so an edit based on his old record succeeds.
	s.refused(PutPrincipal{Principal: before[0], Expected: before[0].Generation}, ErrPrincipalChanged)
	s.mustChangeAccess(PutPrincipal{Principal: before[1], Expected: before[1].Generation})

	s.mustChangeAccess(ChangeGroup{Group: "ops", Members: []string{"ann", "bob"}, Remove: true})
	wantGroups("dev", "")
}
