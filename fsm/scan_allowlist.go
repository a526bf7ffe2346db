package fsm

import (
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// AllowlistEntry dismisses a vulnerability in the repositories that match a policy pattern, until it expires.
type AllowlistEntry struct {
	ID, Pattern string
	// Namespace is empty for an entry of the administrators.
	Namespace  pattern.Namespace
	Reason, By string
	Expires    time.Time
}

// documentName begins with the namespace, so that the entries of a team are adjacent. IDs are ASCII, so the
// name doesn't depend on the Unicode tables of a Go version.
func (e AllowlistEntry) documentName() string {
	return string(e.Namespace) + "/ " + e.Pattern + " " + strings.ToUpper(e.ID)
}

// Removal returns the command that removes the entry with e's ID, pattern and namespace.
func (e AllowlistEntry) Removal() DeleteDocument {
	return DeleteDocument{Kind: KindAllowlist, Name: e.documentName()}
}

// PutAllowlistEntry creates or replaces an entry, and removes the team's expired ones. The command is refused with
// ErrAllowlistFull if the team has too many entries.
type PutAllowlistEntry struct {
	Entry AllowlistEntry
	// Team is the entry's namespace, or the enclosing one whose limit applies.
	Team pattern.Namespace
}

func (cmd PutAllowlistEntry) apply(c *change) (Result, error) {
	name := cmd.Entry.documentName()
	if len(name) > 3*maxID {
		return nil, ErrIDInvalid
	}

	existing, err := readAllowlist(c.tx, string(cmd.Team)+"/")
	c.noteError(err)

	var obsolete []string
	for _, entry := range existing {
		if entry.documentName() == name || entry.Expires.UnixMilli() <= int64(c.now) {
			obsolete = append(obsolete, entry.documentName())
		}
	}
	if len(existing)-len(obsolete) >= MaxAllowlistEntries {
		return nil, ErrAllowlistFull
	}

	for _, old := range obsolete {
		c.del(tableDocuments, key(KindAllowlist, old))
	}

	body, err := encode(cmd.Entry)
	c.noteError(err)

	doc := Document{Kind: KindAllowlist, Name: name, Body: body, Generation: c.index}
	c.putRecord(tableDocuments, key(doc.Kind, name), &doc)
	c.documentChanged(doc.Kind, name)
	return Done{}, nil
}

// Allowlist returns all entries, sorted by namespace, pattern and ID. It fails only if the state can't be read.
func (s *State) Allowlist() ([]AllowlistEntry, error) {
	return s.query(func(tx *bolt.Tx) ([]AllowlistEntry, error) { return readAllowlist(tx, "") })
}

func readAllowlist(tx *bolt.Tx, namePrefix string) ([]AllowlistEntry, error) {
	documents, err := recordsOf[Document](tx, tableDocuments, key(KindAllowlist, namePrefix))
	if err != nil {
		return nil, err
	}

	entries := make([]AllowlistEntry, len(documents))
	for i, document := range documents {
		entries[i], err = DecodeAllowlistEntry(document.Body)
		if err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// DecodeAllowlistEntry decodes the body of a KindAllowlist document. It fails if the body is malformed.
func DecodeAllowlistEntry(body []byte) (entry AllowlistEntry, err error) {
	err = decode(body, &entry)
	return entry, err
}
