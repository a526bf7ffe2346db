package fsm

import (
	"cmp"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// maxFormerNodes is how many of the most recently departed nodes the audit log names.
const maxFormerNodes = 20

// roster lists the nodes that the audit log knows of. Unlike the records of the nodes, it survives a restore.
type roster struct {
	Members []rosterEntry
	Former  []FormerNode
}

type rosterEntry struct {
	ID   model.NodeID
	Name string
}

// FormerNode is a node that is no longer a member, so that its own audit log can't be read.
type FormerNode struct {
	Name string
	Time uint64 // when the departure was noticed, in Unix milliseconds
}

// currentRoster compares the stored roster with the records of the nodes. It returns the updated roster, and an audit
// record for each difference.
func currentRoster(tx *bolt.Tx, now uint64) (roster, []AuditRecord, error) {
	stored, _, err := read[roster](tx, tableAudit, auditKey(auditRoster))
	if err != nil {
		return roster{}, nil, err
	}

	nodes, err := recordsOf[model.Node](tx, tableNodes, nil)
	if err != nil {
		return roster{}, nil, err
	}

	current := roster{Former: stored.Former}
	var changes []AuditRecord

	for _, member := range stored.Members {
		if !slices.ContainsFunc(nodes, func(node model.Node) bool { return node.ID == member.ID }) {
			current.Former = append(current.Former, FormerNode{Name: member.Name, Time: now})
			changes = append(changes, AuditRecord{Left: member.Name})
		}
	}
	current.Former = current.Former[max(0, len(current.Former)-maxFormerNodes):]

	for _, node := range nodes {
		name := cmp.Or(node.Name, string(node.ID))
		current.Members = append(current.Members, rosterEntry{ID: node.ID, Name: name})

		if !slices.ContainsFunc(stored.Members, func(member rosterEntry) bool { return member.ID == node.ID }) {
			changes = append(changes, AuditRecord{Joined: name})
		}
	}

	// The first roster lists the nodes that founded the cluster, or that joined it before it was upgraded.
	if len(stored.Members) == 0 {
		return current, nil, nil
	}
	return current, changes, nil
}

// AuditMembers adds an audit record for each node that has joined or left since the last such command. RecordFlags,
// which every new node proposes, does the same. BootNode and ForgetNode can't, because version 0.1.0 applies them too.
type AuditMembers struct{}

func (AuditMembers) apply(c *change) (Result, error) {
	c.auditMembers()
	return Done{}, nil
}

func (c *change) auditMembers() {
	current, changes, err := currentRoster(c.tx, c.now)
	c.noteError(err)
	c.putRecord(tableAudit, auditKey(auditRoster), &current)

	for i, record := range changes {
		record.ID = fmt.Sprintf("%d-%d", c.index, i)
		record.Share = []string{AuditAdministrators, "members"}
		c.putAuditRecord(record)
	}
}
