package fsm

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"
)

// Errors of the state. Those that answer a command keep their type, so errors.Is and errors.As find them on the
// proposing node too.
var (
	ErrNameInvalid      = errors.New("not a repository name")
	ErrTagInvalid       = errors.New("not a tag")
	ErrDigestInvalid    = errors.New("not a sha256 or sha512 digest")
	ErrNameUnknown      = errors.New("no such repository")
	ErrManifestUnknown  = errors.New("no such manifest")
	ErrManifestInvalid  = errors.New("not a valid manifest")
	ErrManifestTooBig   = errors.New("the manifest is larger than 4 MiB")
	ErrBlobUnknown      = errors.New("no such blob in the repository")
	ErrConditionFailed  = errors.New("the tag or blob has changed")
	ErrSizeMismatch     = errors.New("the registry has this blob with another size")
	ErrInviteUnknown    = errors.New("the invite is unknown or was used")
	ErrInviteExpired    = errors.New("the invite has expired")
	ErrPrincipalUnknown = errors.New("no such user or robot")
	ErrPrincipalExists  = errors.New("a user or robot with this name exists")
	ErrPrincipalChanged = errors.New("this user or robot was changed at the same time")
	ErrGrantUnknown     = errors.New("no such grant")
	ErrDocumentUnknown  = errors.New("no such document")
	ErrDocumentExists   = errors.New("a document with this name exists")
	ErrDocumentChanged  = errors.New("this document was changed at the same time")
	ErrDocumentTooBig   = errors.New("the document is larger than 256 KiB")
	ErrAccessChanged    = errors.New("permissions changed during this request")
	ErrStale            = errors.New("the node that proposed this command no longer waits for it")
	ErrCommandInvalid   = errors.New("not a valid command")
	ErrHalted           = errors.New("the replicated state has stopped")
	ErrOverwritten      = errors.New("the log contradicts a change that this node has applied")
	ErrTooManyTags      = errors.New("the manifest has more than 10,000 tags; delete tags first")
	ErrTagExists        = errors.New("the tag points at another image")
	ErrTagImmutable     = errors.New("a policy makes this tag immutable")
	ErrDeletesImmutable = errors.New("this would delete an immutable tag")
	ErrRepoExists       = errors.New("a repository already has this name")
	ErrNotCopy          = errors.New("the repository is no copy of this upstream")
	ErrMediaType        = errors.New("the repository has this manifest with another media type")
	ErrQuota            = errors.New("the repository has reached a quota")
	ErrHeld             = errors.New("a backup is running")
	ErrPolicyInvalid    = errors.New("not a valid policy")
	ErrBlobReplaced     = errors.New("a blob was deleted and uploaded again during the push")
	ErrPolicyUnknown    = errors.New("no such policy")
	ErrIDInvalid        = errors.New("not an ID: 1 to 255 bytes, no control characters")
	ErrNewerState       = errors.New("a newer version of pier has written this state; start that version on this node")
)

// ManifestError explains why a manifest is invalid. The answer to a command has only ErrManifestInvalid, without the
// reason.
type ManifestError struct{ Reason string }

func (e *ManifestError) Error() string { return ErrManifestInvalid.Error() + ": " + e.Reason }

// Is makes every ManifestError an ErrManifestInvalid.
func (e *ManifestError) Is(target error) bool { return target == ErrManifestInvalid }

// DamagedManifestError reports that a manifest in this node's state file no longer matches its digest.
type DamagedManifestError struct {
	Repo   Repo
	Digest digest.Digest
}

func (e *DamagedManifestError) Error() string {
	return fmt.Sprintf("this node's copy of the manifest %s in %s is damaged", e.Digest, e.Repo)
}

// MissingError lists the blobs and manifests that a manifest references and the repository lacks.
type MissingError struct{ Digests []digest.Digest }

func (e *MissingError) Error() string {
	return fmt.Sprintf("the manifest references content that the repository does not have: %v", e.Digests)
}

// ReferencedError lists manifests that reference a blob or manifest, which therefore can't be deleted.
type ReferencedError struct{ Manifests []digest.Digest }

func (e *ReferencedError) Error() string {
	return fmt.Sprintf("the blob or manifest is still part of %v; delete those manifests first", e.Manifests)
}

// EpochError reports that a node started with a boot epoch that it had used before. So its disk is an old copy.
type EpochError struct{ Known uint64 }

func (e *EpochError) Error() string {
	return fmt.Sprintf("this node has already run with boot epoch %d; its disk is an older copy", e.Known)
}

// UnknownCommandError reports a log entry of a newer version. The state stops at it, since a node that skipped the
// entry would differ from the others.
type UnknownCommandError struct{ Type byte }

func (e *UnknownCommandError) Error() string {
	return fmt.Sprintf("the log has a command of the unknown type %d; start this node with the newest version of "+
		"pier in the cluster", e.Type)
}

// numberedErrors lists the errors of commands. Append only: the state remembers the numbers.
var numberedErrors = []error{
	ErrCommandInvalid, ErrNameInvalid, ErrTagInvalid, ErrDigestInvalid, ErrNameUnknown, ErrManifestUnknown,
	ErrManifestTooBig, ErrManifestInvalid, ErrBlobUnknown, ErrConditionFailed, ErrSizeMismatch, ErrInviteUnknown,
	ErrInviteExpired, ErrStale, ErrIDInvalid, ErrPrincipalUnknown, ErrPrincipalExists, ErrPrincipalChanged,
	ErrGrantUnknown, ErrDocumentUnknown, ErrDocumentExists, ErrDocumentChanged, ErrDocumentTooBig, ErrAccessChanged,
	ErrTooManyTags, ErrTagExists, ErrTagImmutable, ErrRepoExists, ErrQuota, ErrPolicyInvalid, ErrPolicyUnknown,
	ErrHeld, ErrMediaType, ErrBlobReplaced, ErrDeletesImmutable, ErrNotCopy,
}
