package fsm

import (
	"errors"

	bolt "go.etcd.io/bbolt"
)

// Document is a small record whose body the state doesn't read.
type Document struct {
	Kind string
	Name string
	Body []byte // at most 256 KiB
	// Generation is the log index of the last change.
	Generation uint64
}

// The kinds of documents. The first four belong to Access.
const (
	KindProvider = "provider" // an external provider of users
	KindTrust    = "trust"    // a rule that maps ID tokens to a robot
	KindProject  = "project"  // the permanent ID of the project that the trust rule with the same name is bound to
	KindRemoved  = "removed"  // when a user or robot with this name was removed
	KindACME     = "acme"     // account, certificates and challenges of the ACME client
	KindUpstream = "upstream" // a registry that repositories are copied from; a change counts as one of Access
	KindSync     = "sync"     // the last copy ahead from the upstream with the same name
	KindWaiting  = "waiting"  // a tag that has moved at an upstream with a delay
	KindSigner   = "signer"   // public keys that verify signatures
	KindInUse    = "in-use"   // the images that run in a cluster or on a host
	KindWebhook  = "webhook"  // a URL that events are sent to
	KindPaused   = "paused"   // the webhook with this name is paused; it has no body
	KindDelivery = "delivery" // how far all webhooks have got
	KindRotation = "rotation" // progress of the rotation of the cluster's secret
)

const maxDocument = 256 << 10

// documentChanged ends what depends on a document that was replaced or removed.
func (c *change) documentChanged(kind, name string) {
	switch kind {
	case KindProvider:
		c.deleteTokensOf(name)
	case KindTrust:
		c.del(bucketDocuments, key(KindProject, name))
	case KindProject, KindUpstream:
	default:
		return
	}
	c.bumpAccessVersion()
}

var documentCommands = numbered{26: PutDocument{}, 27: DeleteDocument{}}

// PutDocument adds a document (Expected 0), or replaces the one with the generation Expected. With Overwrite, Expected
// doesn't matter. It is refused with ErrDocumentExists, ErrDocumentUnknown or ErrDocumentChanged if Expected doesn't
// match (see IsDocumentConflict), and with ErrDocumentTooBig if the body is too large. Answer: DocumentAnswer.
type PutDocument struct {
	Document  Document
	Expected  uint64
	Overwrite bool
}

// DocumentAnswer has the new generation.
type DocumentAnswer struct {
	Generation uint64
}

func (p PutDocument) apply(c *change) (Answer, error) {
	d := p.Document
	for _, part := range []string{d.Kind, d.Name} {
		if err := checkID(part); err != nil {
			return nil, err
		}
	}
	if len(d.Body) > maxDocument {
		return nil, ErrDocumentTooBig
	}
	k := key(d.Kind, d.Name)
	var known Document
	c.getRecord(bucketDocuments, k, &known)
	err := checkGeneration(known.Generation, p.Expected, ErrDocumentUnknown, ErrDocumentExists, ErrDocumentChanged)
	if err != nil && !p.Overwrite {
		return nil, err
	}
	d.Generation = c.index
	c.putRecord(bucketDocuments, k, &d)
	c.documentChanged(d.Kind, d.Name)
	return DocumentAnswer{Generation: d.Generation}, nil
}

// DeleteDocument removes a document. It is refused with ErrDocumentUnknown if there is none, and with
// ErrDocumentChanged if Expected is neither 0 nor the document's generation.
type DeleteDocument struct {
	Kind, Name string
	Expected   uint64
}

func (d DeleteDocument) apply(c *change) (Answer, error) {
	k := key(d.Kind, d.Name)
	var known Document
	if !c.getRecord(bucketDocuments, k, &known) {
		return nil, ErrDocumentUnknown
	}
	if d.Expected != 0 && d.Expected != known.Generation {
		return nil, ErrDocumentChanged
	}
	c.del(bucketDocuments, k)
	if d.Kind == KindWebhook {
		c.del(bucketDocuments, key(KindPaused, d.Name))
	}
	c.documentChanged(d.Kind, d.Name)
	return Done{}, nil
}

// checkGeneration compares a record's generation with the one that a command expects. Generation 0 is a missing record.
func checkGeneration(current, expected uint64, unknown, exists, changed error) error {
	switch {
	case current == expected:
		return nil
	case current == 0:
		return unknown
	case expected == 0:
		return exists
	}
	return changed
}

// Document returns a document, or false if there is none.
func (s *State) Document(kind, name string) (out Document, found bool, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		out, found, err = read[Document](tx, bucketDocuments, key(kind, name))
		return err
	})
	return out, found, err
}

// Documents returns all documents of a kind, ordered by name.
func (s *State) Documents(kind string) ([]Document, error) {
	return query(s, func(tx *bolt.Tx) ([]Document, error) {
		return recordsOf[Document](tx, bucketDocuments, prefix(kind))
	})
}

// IsDocumentConflict reports whether err says that a document doesn't have the generation that a PutDocument expected.
func IsDocumentConflict(err error) bool {
	return errors.Is(err, ErrDocumentExists) || errors.Is(err, ErrDocumentUnknown) || errors.Is(err, ErrDocumentChanged)
}
