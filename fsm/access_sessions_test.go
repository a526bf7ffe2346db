package fsm

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"pier/internal/model"
)

func accessOf(t *testing.T, s *Machine) Access {
	t.Helper()

	access, err := s.Access()
	if err != nil {
		t.Fatal(err)
	}
	return access
}

func TestForgottenLogoutsStayEnded(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	must(t, s, PutPrincipal{Principal: Principal{Name: "alice"}})

	// The sessions 2, 4, 6 and so on end, the newest first.
	for i := uint64(maxEndedSessions + 2); i > 0; i-- {
		must(t, s, EndSession{Account: "alice", Session: 2 * i})
	}

	ended := accessOf(t, s).EndedSessions("alice")
	if ended.Through != 4 || len(ended.Later) != maxEndedSessions || ended.Later[0] != 6 || !slices.IsSorted(ended.Later) {
		t.Errorf("the ended sessions are %v, want all through 4, and the %d from 6 on", ended, maxEndedSessions)
	}

	must(t, s, DeletePrincipal{Name: "alice"})
	if ended := accessOf(t, s).EndedSessions("alice"); ended.Through != 0 || len(ended.Later) > 0 {
		t.Errorf("the ended sessions of a removed user are %v, want none", ended)
	}
}

func TestOnlyANewStandingChangesTheAccessRules(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	admin := PutPrincipal{Principal: Principal{Name: "alice"}, Grants: []Grant{firstGrant("alice")}}
	inviter := model.Inviter{Name: "alice", Generation: must(t, s, admin).(PrincipalResult).Generation}
	must(t, s, CreateInvite{Hash: []byte("hash"), Lifetime: 3_600_000, By: inviter})

	for _, step := range []struct {
		standing Standing
		changes  bool
		invites  int
	}{{StandingRenewed, true, 1}, {StandingRenewed, false, 1}, {StandingSuspended, true, 0}, {"", true, 0}} {
		stored, _, _ := s.Document(KindRenewal, "alice")
		cmd := RecordRenewal{User: "alice", Standing: step.standing, Body: []byte("{}"), Expected: stored.Generation}

		before := s.AccessVersion()
		must(t, s, cmd)
		invites, _ := s.Invites()

		changes, standing := s.AccessVersion() != before, accessOf(t, s).Standing("alice")
		if changes != step.changes || standing != step.standing || len(invites) != step.invites {
			t.Errorf("the rules change: %t, with the standing %q and %d invites, want %+v",
				changes, standing, len(invites), step)
		}
		if _, err := do(t, s, cmd); !errors.Is(err, ErrDocumentChanged) {
			t.Errorf("a command for an outdated record = %v, want ErrDocumentChanged", err)
		}
	}
}
