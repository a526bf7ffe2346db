package fsm

import (
	"math"
	"sync"

	bolt "go.etcd.io/bbolt"
)

// PutLargeDocument creates or replaces a document that is too large for PutDocument, and isn't part of the access
// rules. The command is refused with ErrCommandInvalid if the body fits into a PutDocument, or exceeds
// MaxLargeDocument.
type PutLargeDocument struct {
	Document Document
}

func (cmd PutLargeDocument) apply(c *change) (Result, error) {
	doc := cmd.Document
	if err := checkID(doc.Kind); err != nil {
		return nil, err
	}
	if err := checkID(doc.Name); err != nil {
		return nil, err
	}
	if len(doc.Body) <= maxDocument || len(doc.Body) > MaxLargeDocument {
		return nil, ErrCommandInvalid
	}

	doc.Generation = c.index
	c.putLargeRecord(tableDocuments, key(doc.Kind, doc.Name), &doc)
	return Done{}, nil
}

// decodedDocuments holds the results of the last call of DecodeDocuments.
type decodedDocuments struct {
	mu     sync.Mutex
	values map[string]any // keyed by the documents' names and generations
}

// DecodeDocuments returns all documents of one kind in their decoded form, sorted by name. It reads and decodes only
// those that have changed since the last call, so the results are shared and must not be modified. It returns the error
// of decodeBody, and fails if the state can't be read.
func (s *State) DecodeDocuments[T any](kind string, decodeBody func(Document) (T, error)) ([]T, error) {
	s.decoded.mu.Lock()
	defer s.decoded.mu.Unlock()

	return s.query(func(tx *bolt.Tx) ([]T, error) {
		var results []T
		current := make(map[string]any)

		for _, name := range keysBelow[string](tx, tableDocuments, prefix(kind), math.MaxInt) {
			// The generation takes the last eight bytes of a record.
			record := valueOf(tx, tableDocuments, key(kind, name))
			version := name + string(record[max(len(record)-8, 0):])

			value, isCached := s.decoded.values[version].(T)
			if !isCached {
				var doc Document
				err := decode(record, &doc)
				if err != nil {
					return nil, err
				}

				value, err = decodeBody(doc)
				if err != nil {
					return nil, err
				}
			}

			current[version] = value
			results = append(results, value)
		}

		s.decoded.values = current
		return results, nil
	})
}
