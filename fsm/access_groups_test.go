package fsm

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestChangeGroup(t *testing.T) {
	s := accessState{t, open(t, filepath.Join(t.TempDir(), "state.db"))}
	s.changes(BootNode{ID: "n1", Epoch: 1})
	s.changes(PutPrincipal{Principal: Principal{Name: "ann", Groups: []string{"dev"}}})
	s.changes(PutPrincipal{Principal: Principal{Name: "bob", Groups: []string{"ops"}}})
	before := s.access().Principals

	wantGroups := func(want ...string) {
		t.Helper()
		for i, account := range s.access().Principals {
			if got := strings.Join(account.Groups, " "); got != want[i] {
				t.Errorf("%s is in %q, want %q", account.Name, got, want[i])
			}
		}
	}

	s.refused(ChangeGroup{Group: "ops", Members: []string{"ann", "nobody"}}, ErrPrincipalUnknown)
	wantGroups("dev", "ops")

	s.changes(ChangeGroup{Group: "ops", Members: []string{"ann", "bob", "ann"}})
	wantGroups("dev ops", "ops")

	// A concurrent edit can't undo the change, and an account that was already a member keeps its generation.
	s.refused(PutPrincipal{Principal: before[0], Expected: before[0].Generation}, ErrPrincipalChanged)
	s.changes(PutPrincipal{Principal: before[1], Expected: before[1].Generation})

	s.changes(ChangeGroup{Group: "ops", Members: []string{"ann", "bob"}, Remove: true})
	wantGroups("dev", "")
}
