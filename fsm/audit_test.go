package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"pier/test/kit/tier"
)

// auditedIDs returns the IDs of all records in the audit log.
func auditedIDs(t *testing.T, s *Machine) map[string]bool {
	t.Helper()

	ids := map[string]bool{}
	_, err := s.ScanAuditRecords(Scan{Backward: true}, func(_ uint64, record AuditRecord) bool {
		ids[record.ID] = true
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return ids
}

// A flood of audit records displaces only records from the same source, even if it is spread over nested namespaces.
// The dropped records are counted.
func TestAuditFloodDisplacesOnlyItsOwnRecords(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	add := func(id string, size int, share ...string) {
		must(t, s, Audited{Record: AuditRecord{ID: id, Share: share, Scope: share[1], Body: make([]byte, size)}})
	}

	add("admin", 200_000, AuditAdministrators, "root")
	add("purge", 200_000, AuditPurges, "retail", "web")
	add("neighbor", 200_000, AuditOwners, "payments", "alice")
	add("sibling", 200_000, AuditOwners, "retail", "app", "bob")
	for i := range 40 {
		add(fmt.Sprint("nested", i), 100_000, AuditOwners, "retail", "web", fmt.Sprint(i), "eve")
		add(fmt.Sprint("user", i), 250_000, AuditUsers, fmt.Sprint(i))
	}

	ids := auditedIDs(t, s)
	for _, id := range []string{"admin", "purge", "neighbor", "sibling"} {
		if !ids[id] {
			t.Errorf("the audit record %q was dropped during a flood from other sources, want it kept", id)
		}
	}

	stats, err := s.AuditStats()
	if err != nil || stats.Bytes[AuditOwners] > 2<<20+201_000 || stats.Bytes[AuditUsers] > 8<<20 {
		t.Errorf("audit bytes by class = %v, %v; want at most about 2 MiB for owners and 8 MiB for users", stats.Bytes, err)
	}

	total := len(ids)
	for _, drop := range stats.Drops {
		total += int(drop.Count)
	}
	if total != 84 {
		t.Errorf("%d of 84 records are kept or counted as dropped, want all", total)
	}
}

// A node must stop at a command that it doesn't know, even inside a wrapper that it knows.
func TestDecodeReportsAnUnknownCommandInsideAudited(t *testing.T) {
	inner, innerErr := Encode(CommandID{}, AuditMembers{})
	data, err := Encode(CommandID{}, Audited{Command: AuditMembers{}})
	if err := errors.Join(err, innerErr); err != nil {
		t.Fatal(err)
	}

	data[len(data)-len(inner)] = 255
	_, _, err = Decode(data)
	if _, unknown := errors.AsType[*UnknownCommandError](err); !unknown {
		t.Errorf("Decode returned %v, want an UnknownCommandError", err)
	}
}
