package fsm

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"
)

// The first byte of a key in tableAudit says what the key holds. api/audit/DESIGN.md explains the design.
const (
	auditRecords = 'r' // sequence number → AuditRecord
	auditIDs     = 'i' // AuditRecord.ID → sequence number
	auditQueues  = 'q' // (share, sequence number) → nothing
	auditUsage   = 'u' // (depth, the first elements of a share) → bytes
	auditDrops   = 'd' // (class, scope) → AuditDrop
	auditEvents  = 'e' // the last event of an Audited command → its first event
	auditRoster  = 'm' // the roster
	auditLast    = 'l' // the highest sequence number so far
)

func auditKey(kind byte, parts ...[]byte) []byte {
	return append([]byte{kind}, slices.Concat(parts...)...)
}

// auditNumber returns a number from tableAudit, or 0 if the key doesn't exist.
func auditNumber(tx *bolt.Tx, k []byte) uint64 {
	return parseNumber(tx.Bucket(tableAudit).Get(k))
}

// AuditRecord is an entry of the replicated audit log.
type AuditRecord struct {
	// ID identifies the request. A record replaces an earlier one with the same ID.
	ID string
	// Share says whose space the record takes. It is a path that begins with a class, such as AuditOwners. No share may
	// be the beginning of another one.
	Share []string
	// Scope is the first segment of the repository or namespace that was changed, if any.
	Scope string
	// Body describes the request. The state doesn't interpret it.
	Body []byte

	// The state sets the remaining fields.

	Time     uint64 // when the record was stored, in Unix milliseconds
	Restored bool   // whether the request took a tag or an image out of the trash
	// Joined or Left is the name of a node if the record describes a change of membership. Such a record has no Body.
	Joined, Left string
}

// Audited applies a command and, if that succeeds, stores an audit record in the same transaction. It returns the
// command's result. Without a command, it only stores the record. It is refused with ErrCommandInvalid if the record is
// malformed.
type Audited struct {
	Record  AuditRecord
	Command Command
}

// Level returns the command level that every node must support before this command can be used. See LevelOf.
func (cmd Audited) Level() int { return max(levelNamespaces, LevelOf(cmd.Command)) }

// Unwrap returns the command inside any Audited, Guarded and Restricted wrappers. It returns nil for a record without a
// command.
func Unwrap(cmd Command) Command {
	switch wrapper := cmd.(type) {
	case Audited:
		return Unwrap(wrapper.Command)
	case Restricted:
		return wrapper.Command
	case Guarded:
		return Unwrap(wrapper.Command)
	}

	return cmd
}

// EncodeMsgpack writes the record and then the command. It fails if the command's type has no number.
func (cmd Audited) EncodeMsgpack(encoder *msgpack.Encoder) error {
	return encodeWrapper(encoder, &cmd.Record, cmd.Command)
}

// DecodeMsgpack is the inverse of EncodeMsgpack. It returns the errors of Decode.
func (cmd *Audited) DecodeMsgpack(decoder *msgpack.Decoder) error {
	return decodeWrapper(decoder, &cmd.Record, &cmd.Command, auditedNumber)
}

func (cmd Audited) apply(c *change) (Result, error) {
	record := cmd.Record
	if !record.isValid() {
		return nil, ErrCommandInvalid
	}

	if cmd.Command == nil {
		c.putAuditRecord(record)
		return Done{}, nil
	}

	firstEvent := c.lastEvent + 1
	result, err := cmd.Command.apply(c)
	if err != nil {
		return nil, err
	}

	if TraitsOf(cmd).Has(undeletes) {
		record.Restored = true
	}

	c.markEventsAudited(firstEvent)
	c.putAuditRecord(record)
	return result, nil
}

// putAuditRecord appends a record, and drops old records if its class or group is then too large.
func (c *change) putAuditRecord(record AuditRecord) {
	idKey := auditKey(auditIDs, []byte(record.ID))

	var earlier AuditRecord
	earlierSequence := number(auditNumber(c.tx, idKey))
	if c.getRecord(tableAudit, auditKey(auditRecords, earlierSequence), &earlier) {
		if bytes.Equal(earlier.Body, record.Body) {
			return
		}

		record.Restored = record.Restored || earlier.Restored
		c.removeAuditRecord(earlierSequence, earlier)
	}

	record.Time = c.now
	sequence := number(auditNumber(c.tx, auditKey(auditLast)) + 1)

	c.put(tableAudit, auditKey(auditLast), sequence)
	c.put(tableAudit, idKey, sequence)
	c.put(tableAudit, auditKey(auditQueues, prefix(record.Share...), sequence), nil)
	c.putRecord(tableAudit, auditKey(auditRecords, sequence), &record)
	c.countAuditUsage(record.Share, record.size())

	limits := auditLimits[record.Share[0]]
	c.trimAudit(record.Share[:2], limits.group)
	c.trimAudit(record.Share[:1], limits.class)
}

func (c *change) removeAuditRecord(sequence []byte, record AuditRecord) {
	c.del(tableAudit, auditKey(auditIDs, []byte(record.ID)))
	c.del(tableAudit, auditKey(auditQueues, prefix(record.Share...), sequence))
	c.del(tableAudit, auditKey(auditRecords, sequence))
	c.countAuditUsage(record.Share, -record.size())
}

// markEventsAudited notes that a record describes the events from first on, so that the audit log doesn't show the
// change twice. Before level 3, it also removes a few notes about events that no longer exist.
func (c *change) markEventsAudited(first uint64) {
	if first > c.lastEvent {
		return
	}
	c.put(tableAudit, auditKey(auditEvents, number(c.lastEvent)), number(first))
	if storedLevel(c.tx) >= levelAccounting {
		return
	}

	for _, last := range keysBelow[string](c.tx, tableAudit, auditKey(auditEvents), 2) {
		if binary.BigEndian.Uint64([]byte(last))+MaxEvents <= c.lastEvent {
			c.del(tableAudit, auditKey(auditEvents, []byte(last)))
		}
	}
}

// Scan selects the direction and the start of a walk over numbered entries.
type Scan struct {
	// Backward walks from the newest entry to the oldest.
	Backward bool
	// After is the sequence number after which a forward walk starts.
	After uint64
}

// walk visits the keys that consist of keyPrefix and a sequence number, until visit returns false or an error.
func (scan Scan) walk(table *bolt.Bucket, keyPrefix []byte, visit func(uint64, []byte) (bool, error)) error {
	cursor := table.Cursor()
	step := cursor.Next
	k, v := cursor.Seek(slices.Concat(keyPrefix, number(scan.After+1)))

	if scan.Backward {
		step = cursor.Prev
		if beyond, _ := cursor.Seek(slices.Concat(keyPrefix, number(math.MaxUint64))); beyond == nil {
			k, v = cursor.Last()
		} else {
			k, v = cursor.Prev()
		}
	}

	for ; k != nil && bytes.HasPrefix(k, keyPrefix); k, v = step() {
		more, err := visit(binary.BigEndian.Uint64(k[len(keyPrefix):]), v)
		if err != nil || !more {
			return err
		}
	}

	return nil
}

// ScanAuditRecords calls visit with each record and its sequence number, until visit returns false. It returns the
// highest sequence number so far. visit runs in a transaction, and must not block. ScanAuditRecords fails only if the
// state can't be read.
func (s *State) ScanAuditRecords(scan Scan, visit func(uint64, AuditRecord) bool) (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		err := scan.walk(tx.Bucket(tableAudit), auditKey(auditRecords), func(sequence uint64, v []byte) (bool, error) {
			var record AuditRecord
			if err := decode(v, &record); err != nil {
				return false, err
			}
			return visit(sequence, record), nil
		})

		return auditNumber(tx, auditKey(auditLast)), err
	})
}

// ScanUnauditedEvents is like ScanAuditRecords, and returns the same errors, but visits the events that no Audited
// command has caused. It leaves out new findings, because the push of their report has an event of its own.
func (s *State) ScanUnauditedEvents(scan Scan, visit func(Event) bool) (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		marks := tx.Bucket(tableAudit).Cursor()

		err := scan.walk(tx.Bucket(tableEvents), nil, func(sequence uint64, v []byte) (bool, error) {
			k, first := marks.Seek(auditKey(auditEvents, number(sequence)))
			isAudited := k != nil && k[0] == auditEvents && binary.BigEndian.Uint64(first) <= sequence
			if isAudited {
				return true, nil
			}

			event, err := decodeEvent(sequence, v)
			if err != nil {
				return false, err
			}
			return event.Type == EventVulnerable || visit(event), nil
		})

		return readNumber(tx, keyLastEvent), err
	})
}
