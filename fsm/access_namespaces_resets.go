package fsm

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// NamespaceReset marks a moment at which a namespace had neither owners nor repositories. Events and audit entries
// refer to repositories by name, and those from before that moment belong to another team than the later ones.
//
// A reset is an ordinary document, so it needs no command level, and it outlasts the records that it hides.
type NamespaceReset struct {
	Namespace pattern.Namespace `json:"namespace"`
	// Continuing lists the namespaces around and inside Namespace that had owners at that moment, who keep their records.
	Continuing []pattern.Namespace `json:"continuing,omitempty"`

	// LastEvent and LastRecord are the sequence numbers of the last event and audit record before the reset.
	LastEvent  uint64 `json:"lastEvent"`
	LastRecord uint64 `json:"lastRecord"`
	// Time divides the lines in the nodes' own audit logs.
	Time time.Time `json:"time"`
}

// Binds reports whether the reset hides anything from the owners of a namespace.
func (r NamespaceReset) Binds(owned pattern.Namespace) bool {
	return r.Namespace.Overlaps(owned) && !slices.Contains(r.Continuing, owned)
}

// Command returns the command that stores the reset. Repeating it changes nothing.
func (r NamespaceReset) Command() Command {
	body, _ := json.Marshal(r) // The struct has only fields that can be encoded.
	name := resetPrefix(string(r.Namespace)) + digest.FromBytes(body).Encoded()

	return PutDocument{Document: Document{Kind: KindNamespaceReset, Name: name, Body: body}, Overwrite: true}
}

// resetPrefix returns how the names of the resets within a top-level namespace begin. It is a hash, because a
// namespace can be as long as a document's whole name.
func resetPrefix(name string) string {
	return digest.FromString(string(pattern.TopLevel(name))).Encoded()
}

// NewNamespaceReset returns a reset that follows all events and audit records so far. It fails only if the state can't
// be read.
func (s *State) NewNamespaceReset(namespace pattern.Namespace, now time.Time) (NamespaceReset, error) {
	return s.query(func(tx *bolt.Tx) (NamespaceReset, error) {
		return NamespaceReset{
			Namespace:  namespace,
			LastEvent:  readNumber(tx, keyLastEvent),
			LastRecord: auditNumber(tx, auditKey(auditLast)),
			Time:       now.UTC(),
		}, nil
	})
}

// NamespaceResets returns all resets within the top-level namespace of a repository or namespace. It fails if one of
// them can't be read.
func (s *State) NamespaceResets(name string) ([]NamespaceReset, error) {
	documents, err := s.DocumentsWithPrefix(KindNamespaceReset, resetPrefix(name))
	if err != nil {
		return nil, err
	}

	resets := make([]NamespaceReset, len(documents))
	for i, document := range documents {
		if err := json.Unmarshal(document.Body, &resets[i]); err != nil {
			return nil, fmt.Errorf("read when a namespace in %s was removed: %w", pattern.TopLevel(name), err)
		}
	}
	return resets, nil
}
