package fsm

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// Commands and queries return these errors. When a command is refused, errors.Is recognizes the error even after it has
// been sent over the network to the proposing node.
var (
	ErrNameUnknown      = errors.New("no such repository")
	ErrManifestUnknown  = errors.New("no such manifest")
	ErrBlobUnknown      = errors.New("no such blob in the repository")
	ErrConditionFailed  = errors.New("the tag or blob was changed by another request")
	ErrSizeMismatch     = errors.New("the registry already has this blob with a different size")
	ErrInviteUnknown    = errors.New("the invite is unknown or has already been used")
	ErrInviteExpired    = errors.New("the invite has expired")
	ErrPrincipalUnknown = errors.New("no such user or robot")
	ErrPrincipalExists  = errors.New("a user or robot with this name already exists")
	ErrPrincipalChanged = errors.New("this user or robot was changed by another request at the same time")
	ErrGrantUnknown     = errors.New("no such grant")
	ErrDocumentUnknown  = errors.New("no such document")
	ErrDocumentExists   = errors.New("a document with this name already exists")
	ErrDocumentChanged  = errors.New("this document was changed by another request at the same time")
	ErrDocumentTooBig   = errors.New("the document is larger than 256 KiB")
	ErrAccessChanged    = errors.New("permissions changed during this request")
	ErrStale            = errors.New("the node that proposed this command has stopped waiting for its result")
	ErrCommandInvalid   = errors.New("not a valid command")
	ErrHalted           = errors.New("the replicated state has stopped")
	ErrUnreadable       = errors.New("the state file can no longer be read")
	ErrOverwritten      = errors.New("the log contradicts a change that this node has applied")
	ErrTooManyTags      = errors.New("the manifest has more than 10,000 tags; delete tags first")
	ErrTagExists        = errors.New("the tag points at another image")
	ErrTagImmutable     = errors.New("a policy makes this tag immutable")
	ErrDeletesImmutable = errors.New("this would delete an immutable tag")
	ErrRepoExists       = errors.New("a repository already has this name")
	ErrNotMirrored      = errors.New("the repository is not a mirror of this upstream")
	ErrMediaType        = errors.New("the repository has this manifest with another media type")
	ErrQuota            = errors.New("the repository has reached a quota")
	ErrHeld             = errors.New("a backup is running")
	ErrPolicyInvalid    = errors.New("not a valid policy")
	ErrBlobReplaced     = errors.New("a blob was deleted and uploaded again during the push")
	ErrPolicyLimit      = errors.New("too many policies or rules")
	ErrAllowlistFull    = errors.New("too many allowlist entries")
	ErrBucketChanged    = errors.New("the bucket was changed by another request")
	ErrPolicyUnknown    = errors.New("no such policy")
	ErrIDInvalid        = errors.New("an ID or name must have 1 to 255 bytes and no control characters")
	ErrNewerState       = errors.New("a newer version of pier has written this state; start that version on this node")
)

// DamagedManifestError reports that a manifest in this node's state file no longer matches its digest.
type DamagedManifestError struct {
	Repo   oci.Repo
	Digest digest.Digest
	// Deleted is set by DamagedManifests if the manifest or its repository is in the trash.
	Deleted bool
}

func (e *DamagedManifestError) Error() string {
	return fmt.Sprintf("this node's copy of the manifest %s in %s is damaged", e.Digest, e.Repo)
}

// entryError reports that applying a log entry has failed or panicked. Unless the state file is damaged, the cause is a
// bug, which all nodes probably share.
type entryError struct {
	index   uint64
	command string // only the command's type, because its fields may hold secrets
	cause   error
}

func (e *entryError) Error() string {
	return fmt.Sprintf("entry %d (%s): %v", e.index, e.command, e.cause)
}
func (e *entryError) Unwrap() error { return e.cause }

// MissingError reports that a manifest references blobs or manifests that aren't in the repository.
type MissingError struct{ Digests []digest.Digest }

func (e *MissingError) Error() string {
	return fmt.Sprintf("the manifest references content that the repository does not have: %v", e.Digests)
}

// ReferencedError reports that a blob or manifest can't be deleted, and lists up to ten manifests that still reference
// it.
type ReferencedError struct{ Manifests []digest.Digest }

func (e *ReferencedError) Error() string {
	return fmt.Sprintf("the blob or manifest is still part of %v; delete those manifests first", e.Manifests)
}

// EpochError reports that a node has reused a boot epoch, the counter that increases each time the node starts. This
// means that the node's disk was rolled back to an older copy. Known is the last epoch that the cluster recorded for
// the node.
type EpochError struct{ Known uint64 }

func (e *EpochError) Error() string {
	return fmt.Sprintf("this node's disk was rolled back to an older copy: the node has already run with boot epoch %d",
		e.Known)
}

// UnknownCommandError reports a log entry that a newer version of Pier wrote. The state stops at such an entry, because
// a node that skipped it would diverge from the other nodes.
type UnknownCommandError struct{ Type byte }

func (e *UnknownCommandError) Error() string {
	return fmt.Sprintf("the log has a command of the unknown type %d; start this node with the newest version of "+
		"pier in the cluster", e.Type)
}

// numberedErrors lists the errors with which commands are refused. The state stores an error as its index in this list,
// so new errors must be added at the end.
var numberedErrors = []error{
	ErrCommandInvalid, oci.ErrNameInvalid, oci.ErrTagInvalid, oci.ErrDigestInvalid, ErrNameUnknown, ErrManifestUnknown,
	oci.ErrManifestTooBig, oci.ErrManifestInvalid, ErrBlobUnknown, ErrConditionFailed, ErrSizeMismatch, ErrInviteUnknown,
	ErrInviteExpired, ErrStale, ErrIDInvalid, ErrPrincipalUnknown, ErrPrincipalExists, ErrPrincipalChanged,
	ErrGrantUnknown, ErrDocumentUnknown, ErrDocumentExists, ErrDocumentChanged, ErrDocumentTooBig, ErrAccessChanged,
	ErrTooManyTags, ErrTagExists, ErrTagImmutable, ErrRepoExists, ErrQuota, ErrPolicyInvalid, ErrPolicyUnknown,
	ErrHeld, ErrMediaType, ErrBlobReplaced, ErrDeletesImmutable, ErrNotMirrored,
	ErrPolicyLimit, ErrAllowlistFull, ErrBucketChanged,
}
