package fsm

import (
	"path/filepath"
	"testing"
)

func TestOwnerAndScanGrantsNeedLevelTwo(t *testing.T) {
	for right, want := range map[string]int{"admin": 1, "owner": 2, "scan": 2} {
		grant := Grant{Subject: "a", Right: right, Pattern: "team/**"}
		for _, cmd := range []Command{PutGrant{Grant: grant}, PutPrincipal{Grants: []Grant{grant}}} {
			if got := LevelOf(Guarded{Command: cmd}); got != want {
				t.Errorf("level of %+v = %d, want %d", cmd, got, want)
			}
		}
	}
}

func TestRemovedNamespaceRobotLeavesNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	must(t, s, AddNamespaceRobot{
		Namespace: "team",
		Robot:     Principal{Name: "team-ci", Robot: true},
		Grants:    []Grant{{Subject: "team-ci", Right: "push", Pattern: "team/**"}},
	})
	must(t, s, DeletePrincipal{Name: "team-ci"})

	if documents, err := s.AllDocuments(); err != nil || len(documents) > 0 {
		t.Errorf("documents after deleting the robot = %+v, %v; want none", documents, err)
	}
}
