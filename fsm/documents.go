package fsm

import (
	"errors"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// Document is a small named record that another package stores in the replicated state, such as the configuration of a
// webhook. The state doesn't interpret the body, which can be up to 256 KiB long; see also PutLargeDocument.
type Document struct {
	Kind string
	Name string
	Body []byte
	// Generation is the document's version: the log index of its last change.
	Generation uint64
	// LoginsSince is the oldest Generation of an identity provider whose logins are still valid. It is 0 unless
	// EditProvider has stored the document.
	LoginsSince uint64 `level:"4"`
}

// These are the kinds of documents. Those in the first group are part of the access rules that State.Access returns.
const (
	// KindProvider configures an external identity provider.
	KindProvider = "provider"
	// KindTrust is a trust rule, which maps OpenID tokens to a robot.
	KindTrust = "trust"
	// KindProject binds a trust rule to the permanent ID of a project. The document is named after the rule.
	KindProject = "project"
	// KindRemoved records when a user or robot was removed. The document is named after the account.
	KindRemoved = "removed"
	// KindRobotNamespace holds the namespace to which a robot belongs. The document is named after the robot.
	KindRobotNamespace = "robot-namespace"
	// KindDelegated marks a grant that an owner made. The body is the grant's key, and the name is a hash of the body.
	KindDelegated = "delegated"
	// KindLimits holds what the owners of namespaces may do. Change it with SetOwnerLimits.
	KindLimits = "limits"
	// KindLoginGroups holds what RecordLoginGroups has stored. The document is named after the user.
	KindLoginGroups = "login-groups"
	// KindLogouts holds what EndSession has stored. The document is named after the account.
	KindLogouts = "logouts"
	// KindStanding holds a user's Standing. The document is named after the user.
	KindStanding = "standing"

	// KindRenewal holds a user's refresh token, and when to use it next. Store it with RecordRenewal.
	KindRenewal = "renewal"
	// KindACME holds the ACME client's account, certificates and challenges.
	KindACME = "acme"
	// KindUpstream configures a registry to mirror. Changing an upstream also changes the version of the access rules.
	KindUpstream = "upstream"
	// KindSync describes the last sync run of an upstream. The document is named after the upstream.
	KindSync = "sync"
	// KindWaiting records that a tag has changed at an upstream, while the update waits for the configured delay.
	KindWaiting = "waiting"
	// KindPurged records an image that was purged from a mirrored repository, so that it isn't fetched again.
	KindPurged = "purged"
	// KindPublic records that an upstream has shown a mirrored repository to an anonymous request. The document is named
	// after the repository, and from level 6 on it is removed with the last repository of that name.
	KindPublic = "public"
	// KindSigner holds the public keys that verify a signer's signatures.
	KindSigner = "signer"
	// KindAllowlist holds an AllowlistEntry. Store it with PutAllowlistEntry.
	KindAllowlist = "allowlist"
	// KindInUse lists the images that are running in a cluster or on a host.
	KindInUse = "in-use"
	// KindWebhook configures a URL to which events are delivered.
	KindWebhook = "webhook"
	// KindPaused marks a webhook as paused. The document is named after the webhook. Its body is empty, or
	// PausedByRestore.
	KindPaused = "paused"
	// KindDelivery records which events have been delivered to each webhook.
	KindDelivery = "delivery"
	// KindRobotLogin reserves a robot's Principal.Login. The document is empty, and is named after the login.
	KindRobotLogin = "robot-login"
	// KindRobotUse holds the time at which a robot last authenticated. The document is named after the robot.
	KindRobotUse = "robot-use"
	// KindNamespaceReset holds a NamespaceReset.
	KindNamespaceReset = "namespace-reset"
	// KindRotation records the progress of rotating the cluster secret.
	KindRotation = "rotation"
)

const maxDocument = 256 << 10

// Check returns ErrIDInvalid or ErrDocumentTooBig if the state can't store the document.
func (d Document) Check() error {
	if err := checkID(d.Kind); err != nil {
		return err
	}
	if err := checkID(d.Name); err != nil {
		return err
	}
	if len(d.Body) > maxDocument {
		return ErrDocumentTooBig
	}
	return nil
}

// documentChanged invalidates whatever depends on a document that was just stored or removed.
func (c *change) documentChanged(kind, name string) {
	switch kind {
	case KindProvider:
		c.deleteTokensOf(name)
		c.bumpAccessVersion()
	case KindTrust:
		c.del(tableDocuments, key(KindProject, name))
		c.bumpAccessVersion()
	case KindAllowlist:
		c.putNumber(keyScanRules, c.index)
	case KindProject, KindUpstream:
		c.bumpAccessVersion()
	}
}

// PutDocument creates or replaces a document, and returns a DocumentResult. The command is refused with
// ErrDocumentTooBig if the body exceeds 256 KiB. If Expected doesn't match the stored document's Generation, the error
// is ErrDocumentExists, ErrDocumentUnknown or ErrDocumentChanged, all of which IsDocumentConflict recognizes.
type PutDocument struct {
	Document Document
	// Expected is the generation of the document to replace, or 0 to create a new document.
	Expected uint64
	// Overwrite stores the document regardless of Expected.
	Overwrite bool
}

// DocumentResult is the result of PutDocument. It holds the stored document's new version; see Document.Generation.
type DocumentResult struct {
	Generation uint64
}

func (cmd PutDocument) apply(c *change) (Result, error) {
	doc := cmd.Document
	if err := doc.Check(); err != nil {
		return nil, err
	}

	k := key(doc.Kind, doc.Name)
	var old Document
	c.getRecord(tableDocuments, k, &old)

	if !cmd.Overwrite {
		err := checkGeneration(old.Generation, cmd.Expected, ErrDocumentUnknown, ErrDocumentExists, ErrDocumentChanged)
		if err != nil {
			return nil, err
		}
	}

	if len(old.Body) > maxDocument {
		c.del(tableDocuments, k) // PutLargeDocument has stored it separately.
	}

	doc.Generation = c.index
	c.putRecord(tableDocuments, k, &doc)
	c.documentChanged(doc.Kind, doc.Name)

	return DocumentResult{Generation: doc.Generation}, nil
}

// DeleteDocument removes a document. The command is refused with ErrDocumentUnknown if the document doesn't exist, and
// with ErrDocumentChanged if Expected is neither 0 nor the document's current generation.
type DeleteDocument struct {
	Kind, Name string
	Expected   uint64
}

func (cmd DeleteDocument) apply(c *change) (Result, error) {
	k := key(cmd.Kind, cmd.Name)

	var doc Document
	if !c.getRecord(tableDocuments, k, &doc) {
		return nil, ErrDocumentUnknown
	}
	if cmd.Expected != 0 && cmd.Expected != doc.Generation {
		return nil, ErrDocumentChanged
	}

	c.del(tableDocuments, k)
	if cmd.Kind == KindWebhook {
		c.del(tableDocuments, key(KindPaused, cmd.Name))
	}
	c.documentChanged(cmd.Kind, cmd.Name)

	return Done{}, nil
}

// checkGeneration returns one of the given errors if a record doesn't have the generation (version) that a command
// expects. Generation 0 means that the record doesn't exist.
func checkGeneration(current, expected uint64, errUnknown, errExists, errChanged error) error {
	switch {
	case current == expected:
		return nil
	case current == 0:
		return errUnknown
	case expected == 0:
		return errExists
	default:
		return errChanged
	}
}

// Document looks up a document by its kind and name, and reports whether it exists. It fails only if the state can't be
// read.
func (s *State) Document(kind, name string) (doc Document, found bool, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		doc, found, err = read[Document](tx, tableDocuments, key(kind, name))
		return err
	})

	return doc, found, err
}

// Documents returns all documents of one kind, sorted by name. It fails only if the state can't be read.
func (s *State) Documents(kind string) ([]Document, error) {
	return s.DocumentsWithPrefix(kind, "")
}

// AllDocuments returns the documents of every kind, sorted by kind and name. It fails only if the state can't be read.
func (s *State) AllDocuments() ([]Document, error) {
	return s.query(func(tx *bolt.Tx) ([]Document, error) {
		return recordsOf[Document](tx, tableDocuments, nil)
	})
}

// DocumentsWithPrefix is like Documents, but returns only those whose names start with namePrefix. It fails only if the
// state can't be read.
func (s *State) DocumentsWithPrefix(kind, namePrefix string) ([]Document, error) {
	return s.query(func(tx *bolt.Tx) ([]Document, error) {
		return recordsOf[Document](tx, tableDocuments, key(kind, namePrefix))
	})
}

// bodiesOf maps the name of each document of one kind to its body.
func bodiesOf(tx *bolt.Tx, kind string) (map[string]string, error) {
	documents, err := recordsOf[Document](tx, tableDocuments, prefix(kind))

	bodies := make(map[string]string, len(documents))
	for _, document := range documents {
		bodies[document.Name] = string(document.Body)
	}
	return bodies, err
}

// IsDocumentConflict reports whether a PutDocument was refused because the document had been created, changed or
// removed since the caller read it.
func IsDocumentConflict(err error) bool {
	return errors.Is(err, ErrDocumentExists) || errors.Is(err, ErrDocumentUnknown) || errors.Is(err, ErrDocumentChanged)
}

// AddDocument creates a document like PutDocument, but is refused with ErrDocumentChanged if any document of the same
// kind was stored after the caller listed them. Concurrent requests therefore can't exceed a limit on their number.
type AddDocument struct {
	Document Document
	// Newest is the highest Generation among the documents that the caller has listed.
	Newest uint64
}

func (cmd AddDocument) apply(c *change) (Result, error) {
	existing, err := recordsOf[Document](c.tx, tableDocuments, prefix(cmd.Document.Kind))
	c.noteError(err)

	isUnseen := func(doc Document) bool { return doc.Generation > cmd.Newest }
	if slices.ContainsFunc(existing, isUnseen) {
		return nil, ErrDocumentChanged
	}

	return PutDocument{Document: cmd.Document}.apply(c)
}

// PauseWebhook pauses or resumes a webhook. The command is refused with ErrDocumentChanged unless the webhook has the
// Expected generation, so that it can't affect another webhook that has taken over the name.
type PauseWebhook struct {
	Name     string
	Expected uint64
	Paused   bool
}

func (cmd PauseWebhook) apply(c *change) (Result, error) {
	var hook Document
	exists := c.getRecord(tableDocuments, key(KindWebhook, cmd.Name), &hook)
	if !exists || hook.Generation != cmd.Expected {
		return nil, ErrDocumentChanged
	}

	k := key(KindPaused, cmd.Name)
	if cmd.Paused {
		c.putRecord(tableDocuments, k, &Document{Kind: KindPaused, Name: cmd.Name, Generation: c.index})
	} else {
		c.del(tableDocuments, k)
	}

	return Done{}, nil
}
