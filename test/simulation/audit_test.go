package simulation

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"pier/api/client"
)

const maxAuditLines = 10000

// change is an administrative change that Pier has acknowledged.
type change struct {
	path    string
	target  string
	byOwner bool
}

// matches reports whether a line is the replicated record of the change. Some calls add details to their target.
func (c change) matches(line client.AuditLine) bool {
	sameTarget := c.target == "" || strings.HasPrefix(line.Target+" ", c.target+" ")
	sameCaller := c.byOwner == (line.Principal == ownerName)
	sameAction := line.Action == "POST "+client.Prefix+c.path
	return line.Replicated && line.Status < http.StatusBadRequest && sameAction && sameTarget && sameCaller
}

// auditModel lists the changes that the audit log must never lose. It is safe for concurrent use.
type auditModel struct {
	mu      sync.Mutex
	changes []change
}

// expectRecord notes that the audit log must contain a record of an admin call that Pier has acknowledged.
func expectRecord[In, Out any](s *simulation, endpoint client.Call[In, Out], request In, byOwner bool) {
	// An audit record normally travels with the call's Raft command. These calls may have no such command, and succeed
	// even if their separate record can't be stored. Expect their records only if this step has healed the cluster.
	isMaintenance := endpoint.Path == client.Collect.Path || endpoint.Path == client.CompactState.Path
	isSeparate := endpoint.Audit == client.AuditAhead || isMaintenance
	if endpoint.Read || endpoint.Audit == client.AuditLocally || isSeparate && s.healedInStep != s.step {
		return
	}

	acknowledged := change{path: endpoint.Path, byOwner: byOwner}
	if endpoint.Target != nil {
		acknowledged.target = endpoint.Target(request)
	}

	s.audit.mu.Lock()
	defer s.audit.mu.Unlock()
	s.audit.changes = append(s.audit.changes, acknowledged)
}

func (m *auditModel) acknowledged() []change {
	m.mu.Lock()
	defer m.mu.Unlock()

	return slices.Clone(m.changes)
}

// checkAudit checks that every acknowledged change has a record, and that the owner sees only those of the namespace.
func (s *simulation) checkAudit() {
	request := client.AuditRequest{Only: "changes", Limit: maxAuditLines}
	changes := s.audit.acknowledged()

	var all, owned client.AuditPage
	s.require(retryTimeout, "a healthy cluster doesn't serve its audit log", func() error {
		var allErr, ownedErr error
		all, allErr = query(s.anyNode(), client.ReadAudit, request)
		owned, ownedErr = queryAsOwner(s, s.anyNode(), client.ReadAudit, request)
		if all.Stale || owned.Stale {
			return errors.New("the log is stale")
		}
		return errors.Join(allErr, ownedErr)
	})

	s.checkRecords("the audit log", all.Lines, changes)
	s.checkRecords("the owner's audit log", owned.Lines, filter(changes, func(c change) bool { return c.byOwner }))

	for _, line := range owned.Lines {
		if !strings.HasPrefix(line.Namespace, namespace) && !strings.HasPrefix(line.Repository, namespace+"/") {
			s.failf("the owner's audit log contains %+v, which is outside the namespace", line)
		}
	}
}

// checkRecords checks that the log has at least one record for each time that a change was made.
func (s *simulation) checkRecords(log string, lines []client.AuditLine, changes []change) {
	for _, c := range changes {
		made := len(filter(changes, func(other change) bool { return other == c }))
		recorded := len(filter(lines, c.matches))
		if recorded < made {
			s.failf("%s has %d records instead of %d for %s %s", log, recorded, made, c.path, c.target)
		}
	}
}
