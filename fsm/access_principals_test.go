package fsm

import (
	"errors"
	"path/filepath"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

// accessState is a state whose permissions a test changes.
type accessState struct {
	*testing.T
	state *Machine
}

func (s accessState) access() Access {
	s.Helper()
	a, err := s.state.Access()
	if err != nil {
		s.Fatal(err)
	}
	if v := s.state.AccessVersion(); v != a.Version {
		s.Errorf("AccessVersion = %d, want %d as in Access", v, a.Version)
	}
	return a
}

// mustChangeAccess applies a command that must change the version of Access.
func (s accessState) mustChangeAccess(c Command) Result {
	s.Helper()
	answer := must(s.T, s.state, c)
	if v := s.access().Version; v != s.state.AppliedIndex() {
		s.Errorf("access version after %+v: want the applied index %d, got %d", c, s.state.AppliedIndex(), v)
	}
	return answer
}

// refused applies a command that must fail with want and leave the version of Access unchanged.
func (s accessState) refused(c Command, want error) {
	s.Helper()
	before := s.access().Version
	if _, err := do(s.T, s.state, c); !errors.Is(err, want) {
		s.Errorf("%T returned %v, want %v", c, err, want)
	}
	if s.access().Version != before {
		s.Errorf("the refused %T changed the access version, want it unchanged", c)
	}
}

// The first user turns access control on. A change of a principal needs its current generation.
func TestPrincipalChangesAreValidatedAndFirstUserEnablesAccessControl(t *testing.T) {
	s := accessState{t, open(t, filepath.Join(t.TempDir(), "state.db"))}
	if s.access().Mode != "" {
		t.Error("an empty state has an access mode, want none")
	}

	s.mustChangeAccess(BootNode{ID: "n1", Epoch: 1})
	s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "ci", Robot: true}})
	must(t, s.state, BootNode{ID: "n2", Epoch: 1})
	if s.access().Mode != AccessNew {
		t.Error("adding a robot changed the access mode, want it to stay AccessNew")
	}

	first := s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "root"}}).(PrincipalResult)
	a := s.access()
	if !first.First || a.Mode != AccessOn || len(a.Principals) != 2 || len(a.Grants) != 1 ||
		a.Grants[0] != firstGrant("root") {
		t.Errorf("after the first user: result %+v, access %+v; want First, access control on, 2 principals and root's grant",
			first, a)
	}

	second := s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "alice"}}).(PrincipalResult)
	if second.First || len(s.access().Grants) != 1 {
		t.Error("the second user was marked as First or changed the number of grants, want neither")
	}

	s.refused(PutPrincipal{Principal: Principal{Name: "alice"}}, ErrPrincipalExists)
	s.refused(PutPrincipal{Principal: Principal{Name: "bob"}, Expected: 1}, ErrPrincipalUnknown)
	s.refused(PutPrincipal{Principal: Principal{Name: "alice"}, Expected: second.Generation - 1}, ErrPrincipalChanged)

	changed := s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "alice", Disabled: true},
		Expected: second.Generation}).(PrincipalResult)
	if changed.Generation <= second.Generation {
		t.Error("editing alice didn't increase her generation, want a higher one")
	}

	grant := Grant{Subject: "alice", Right: "push", Pattern: "team/**"}
	s.mustChangeAccess(PutGrant{Grant: grant})
	s.mustChangeAccess(PutGrant{Grant: grant})
	s.mustChangeAccess(PutGrant{Grant: Grant{Subject: "group:alice", Right: "pull", Pattern: "*"}})

	everybody := Grant{Subject: SubjectAnonymous, Right: "pull", Pattern: "public/*"}
	s.mustChangeAccess(PutGrant{Grant: everybody})
	s.mustChangeAccess(DeleteGrant{Grant: everybody})
	s.refused(DeleteGrant{Grant: everybody}, ErrGrantUnknown)

	// Empty and reserved names are refused, because such a principal would receive grants that are meant for others.
	for _, name := range []string{"", SubjectAnonymous, SubjectGroup + "alice"} {
		s.refused(PutPrincipal{Principal: Principal{Name: name}}, ErrIDInvalid)
		s.refused(PutPrincipal{Principal: Principal{Name: name, Robot: true}}, ErrIDInvalid)
	}

	s.refused(PutGrant{Grant: Grant{Subject: "alice", Right: "", Pattern: "*"}}, ErrIDInvalid)
	s.refused(PutPrincipal{Principal: Principal{Name: "dave"}, Grants: []Grant{{Subject: "dave"}}}, ErrIDInvalid)
	s.refused(PutPrincipal{Principal: Principal{Name: "dave"}, Grants: []Grant{grant}}, ErrPrincipalUnknown)
	for _, nobody := range []string{"alice2", "group", "Anonymous"} {
		s.refused(PutGrant{Grant: Grant{Subject: nobody, Right: "pull", Pattern: "*"}}, ErrPrincipalUnknown)
	}
	s.refused(DeleteGrant{Grant: Grant{Subject: "alice", Right: "pull", Pattern: "team/**"}}, ErrGrantUnknown)

	s.mustChangeAccess(DeletePrincipal{Name: "alice"})
	s.refused(DeletePrincipal{Name: "alice"}, ErrPrincipalUnknown)
	s.refused(PutGrant{Grant: grant}, ErrPrincipalUnknown) // A later user named alice must not inherit the grant.
	if a := s.access(); len(a.Grants) != 2 || len(a.Principals) != 2 {
		t.Errorf("access after deleting alice = %+v, want 2 principals and the 2 grants that weren't hers", a)
	}

	s.mustChangeAccess(DeletePrincipal{Name: "root"})
	if s.access().Mode != AccessOn {
		t.Error("access control is off after the deletion of the last user, want it to stay on")
	}

	for _, bad := range []string{"", AccessNew, "off"} {
		s.refused(SetSetting{Key: SettingAccess, Value: bad}, ErrIDInvalid)
	}

	s.mustChangeAccess(SetSetting{Key: SettingAccess, Value: AccessOpen})
	s.mustChangeAccess(PutPrincipal{Principal: Principal{Name: "root"}})
	if s.access().Mode != AccessOpen {
		t.Error("adding a user turned access control on, although it was explicitly turned off")
	}
}

// AccessVersion must never be lower than the version that Access has already returned, even during concurrent changes
// and snapshot installs. The version must also survive a restart.
func TestAccessVersionNeverLags(t *testing.T) {
	t.Parallel()

	path := filepath.Join(t.TempDir(), "f")
	leader, s := open(t, filepath.Join(t.TempDir(), "l")), open(t, path)

	stop := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			a, err := s.Access()
			if v := s.AccessVersion(); err != nil || v < a.Version {
				t.Errorf("AccessVersion = %d after Access returned version %d, %v; want at least that version", v, a.Version, err)
				return
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	})

	toggle := func(s *Machine, i int) {
		must(t, s, SetSetting{Key: SettingAccess, Value: []string{AccessOn, AccessOpen}[i%2]})
	}
	for i := range 200 {
		toggle(s, i)
	}

	ahead := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a:1"}}}
	leader.StoreConfiguration(1000, ahead)
	for i := range 10 {
		toggle(leader, i)
		_, data := snapshotOf(t, leader)
		if err := install(s, data); err != nil {
			t.Fatal(err)
		}
	}

	close(stop)
	reader.Wait()

	last := s.AccessVersion()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if v := open(t, path).AccessVersion(); v != last || v <= 1000 {
		t.Errorf("version %d before a restart, %d after it; want the same version, above 1000", last, v)
	}
}
