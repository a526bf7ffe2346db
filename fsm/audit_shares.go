package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// These are the classes of audit records. A record never displaces one of another class.
const (
	AuditAdministrators = "administrators"
	AuditOwners         = "owners"
	AuditPurges         = "purges"
	AuditUsers          = "users"
)

// auditLimits holds the size in bytes of each class, and of each group in it. The group is the second element of a
// share. All nodes must drop the same records, so changing a limit requires a new command.
var auditLimits = map[string]struct{ class, group uint64 }{
	AuditAdministrators: {class: 16 << 20, group: 16 << 20},
	AuditOwners:         {class: 16 << 20, group: 2 << 20},
	AuditPurges:         {class: 8 << 20, group: 2 << 20},
	AuditUsers:          {class: 8 << 20, group: 1 << 20},
}

// MaxAuditBytes returns how many bytes of audit records the state keeps at most, in all classes together.
func MaxAuditBytes() int64 {
	var total int64
	for _, limits := range auditLimits {
		total += int64(limits.class)
	}

	return total
}

const (
	// These limit the parts of a record. They are far above what a request can cause.
	maxAuditBody  = 256 << 10
	maxAuditName  = 1 << 10
	maxAuditDepth = 16

	// auditOverhead is about how many bytes the keys of a record take, apart from its share.
	auditOverhead = 128
	// maxAuditDrops is for how many scopes the state counts dropped records separately.
	maxAuditDrops = 1000
)

func (r AuditRecord) isValid() bool {
	if r.ID == "" || len(r.Share) < 2 || len(r.Share) > maxAuditDepth || len(r.Body) > maxAuditBody {
		return false
	}

	isMalformed := func(name string) bool { return len(name) > maxAuditName || strings.Contains(name, separator) }
	_, isClass := auditLimits[r.Share[0]]
	return isClass && !isMalformed(r.ID) && !isMalformed(r.Scope) && !slices.ContainsFunc(r.Share, isMalformed)
}

func (r AuditRecord) size() int64 {
	return int64(auditOverhead + len(r.Body) + 2*len(prefix(r.Share...)))
}

func auditUsageKey(path []string) []byte {
	return auditKey(auditUsage, []byte{byte(len(path))}, key(path...))
}

// countAuditUsage adds delta bytes to a share and to each path above it.
func (c *change) countAuditUsage(share []string, delta int64) {
	for i := range share {
		k := auditUsageKey(share[:i+1])

		if used := int64(auditNumber(c.tx, k)) + delta; used > 0 {
			c.put(tableAudit, k, number(uint64(used)))
		} else {
			c.del(tableAudit, k)
		}
	}
}

// trimAudit drops the oldest records of the largest shares below a path, until the rest takes at most limit bytes.
func (c *change) trimAudit(path []string, limit uint64) {
	for c.err == nil && auditNumber(c.tx, auditUsageKey(path)) > limit {
		queue := auditKey(auditQueues, prefix(c.largestAuditShare(path)...))
		oldest := keysBelow[string](c.tx, tableAudit, queue, 1)

		var record AuditRecord
		if len(oldest) == 0 || !c.getRecord(tableAudit, auditKey(auditRecords, []byte(oldest[0])), &record) {
			c.noteError(errors.New("the audit log counts a record that doesn't exist"))
			return
		}

		c.removeAuditRecord([]byte(oldest[0]), record)
		c.countAuditDrop(record)
	}
}

// largestAuditShare descends from a path to a share, and takes the largest branch at each level. Splitting a branch
// into many small ones therefore gains nothing against its neighbors.
func (c *change) largestAuditShare(path []string) []string {
	children := auditUsageKey(append(slices.Clone(path), ""))

	var largest []byte
	var most uint64

	cursor := c.tx.Bucket(tableAudit).Cursor()
	for k, v := cursor.Seek(children); bytes.HasPrefix(k, children); k, v = cursor.Next() {
		if used := binary.BigEndian.Uint64(v); used > most {
			largest = k[len(children):]
			most = used
		}
	}

	if most == 0 {
		return path
	}
	return c.largestAuditShare(append(slices.Clone(path), string(largest)))
}

// AuditDrop counts the records of one class and scope that were dropped for lack of space. It is kept forever.
type AuditDrop struct {
	Class string
	Scope string // as in AuditRecord, or ** for the scopes that aren't counted separately
	Count uint64
	Time  uint64 // the time of the newest dropped record, in Unix milliseconds
}

func (c *change) countAuditDrop(record AuditRecord) {
	drop := AuditDrop{Class: record.Share[0], Scope: record.Scope}

	isNew := !c.has(tableAudit, auditKey(auditDrops, key(drop.Class, drop.Scope)))
	if isNew && len(keysBelow[string](c.tx, tableAudit, auditKey(auditDrops), maxAuditDrops)) == maxAuditDrops {
		drop.Scope = pattern.All
	}

	k := auditKey(auditDrops, key(drop.Class, drop.Scope))
	c.getRecord(tableAudit, k, &drop)
	drop.Count++
	drop.Time = max(drop.Time, record.Time)
	c.putRecord(tableAudit, k, &drop)
}

// AuditStats describes the size of the replicated audit log, and what it lacks.
type AuditStats struct {
	Bytes  map[string]uint64 // the size of each class
	Drops  []AuditDrop
	Former []FormerNode
}

// AuditStats returns the current statistics. It fails only if the state can't be read.
func (s *State) AuditStats() (AuditStats, error) {
	return s.query(func(tx *bolt.Tx) (AuditStats, error) {
		stats := AuditStats{Bytes: make(map[string]uint64)}
		for class := range auditLimits {
			stats.Bytes[class] = auditNumber(tx, auditUsageKey([]string{class}))
		}

		var err error
		stats.Drops, err = recordsOf[AuditDrop](tx, tableAudit, auditKey(auditDrops))
		if err != nil {
			return stats, err
		}

		// A node counts as gone even if its departure hasn't been recorded yet.
		current, _, err := currentRoster(tx, readNumber(tx, keyTime))
		stats.Former = current.Former
		return stats, err
	})
}
