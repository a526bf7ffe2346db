package fsm

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// A command that was authorized with outdated permissions changes nothing. If it is repeated it gets the same answer,
// whatever has changed since.
func TestGuardedCommandNeedsTheCurrentAccessVersion(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	put := func(access uint64) error {
		t.Helper()
		_, err := do(t, s, Guarded{Access: access, Command: SetSetting{Key: "k", Value: "v"}})
		return err
	}
	version := s.AccessVersion
	if err := put(0); err != nil {
		t.Fatalf("command with the current access version = %v, want success", err)
	}
	must(t, s, PutPrincipal{Principal: Principal{Name: "root"}})
	must(t, s, SetSetting{Key: "k"})
	for _, old := range []uint64{0, version() - 1, version() + 1} {
		if err := put(old); !errors.Is(err, ErrAccessChanged) {
			t.Errorf("command with access version %d instead of %d = %v, want ErrAccessChanged", old, version(), err)
		}
	}
	if v, err := s.Setting("k"); err != nil || v != "" {
		t.Errorf("setting after the refused commands = %q, %v; want it still empty", v, err)
	}
	if err := put(version()); err != nil {
		t.Errorf("command with the new access version = %v, want success", err)
	}

	data, err := Encode(CommandID{Node: "n", Epoch: 1, Seq: 1}, Guarded{Access: version(),
		Command: SetSetting{Key: "k"}})
	if err != nil {
		t.Fatal(err)
	}
	apply := func() []byte {
		l := &raft.Log{Index: s.AppliedIndex() + 1, Term: 1, Type: raft.LogCommand, Data: data}
		answer, _ := s.Apply(l).([]byte)
		return answer
	}
	first := apply()
	must(t, s, PutPrincipal{Principal: Principal{Name: "bob"}})
	if again := apply(); !bytes.Equal(first, again) {
		t.Errorf("first result = %x, result of the repeated command = %x; want them equal", first, again)
	}
}

// Guarded can't wrap nil or another Guarded, and a truncated entry can't be decoded.
func TestInvalidOrTruncatedGuardedCommandIsRefused(t *testing.T) {
	for _, bad := range []Command{nil, Guarded{Command: DeleteTags{}}} {
		if _, err := Encode(CommandID{}, Guarded{Command: bad}); err == nil {
			t.Errorf("encoding a Guarded around %T succeeded, want an error", bad)
		}
	}
	good, err := Encode(CommandID{}, Guarded{Access: 7, Command: DeleteRepository{Repo: "a"}})
	if err != nil {
		t.Fatal(err)
	}
	for n := range good {
		if _, c, err := Decode(good[:n]); err == nil {
			t.Errorf("the first %d bytes decode as %+v, want an error", n, c)
		}
	}
}

// A robot is added with all of its grants or not at all.
func TestRobotIsAddedWithAllItsGrantsOrNotAtAll(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	robot := Principal{Name: "ci", Robot: true}
	for _, bad := range [][]Grant{{{Subject: "other", Right: "pull", Pattern: "a"}},
		{{Subject: "ci", Right: "pull", Pattern: "a"}, {Subject: "ci"}}} {
		if _, err := do(t, s, PutPrincipal{Principal: robot, Grants: bad}); err == nil {
			t.Errorf("adding a robot with the invalid grants %+v succeeded, want an error", bad)
		}
	}
	if a, err := s.Access(); err != nil || a.Version != 0 || len(a.Principals)+len(a.Grants) != 0 {
		t.Errorf("access after the refused commands = %+v, %v; want version 0 and no principals or grants", a, err)
	}
	must(t, s, PutPrincipal{Principal: robot, Grants: []Grant{{Subject: "ci", Right: "pull", Pattern: "a"}}})
	if a, err := s.Access(); err != nil || len(a.Grants) != 1 || len(a.Principals) != 1 {
		t.Errorf("access = %+v, %v; want 1 principal and 1 grant", a, err)
	}
}
