package mirror

import (
	"errors"
	"fmt"

	"pier/images/remote"
	"pier/internal/oci"
)

var (
	// ErrUnknown means that there is no upstream with the given name.
	ErrUnknown = errors.New("no such upstream; `pier upstream ls` lists them")
	// ErrNotPurged means that a digest doesn't identify exactly one purged image.
	ErrNotPurged = errors.New("the digest doesn't identify a purged image; `pier upstream ls NAME` lists them")
	// ErrNotWaiting means that a tag has no pending update.
	ErrNotWaiting = errors.New("this tag has no pending update; `pier upstream ls NAME` lists them")

	errPrivate = errors.New("the repository is private, so --allow has to cover it; --also-public keeps the public ones")
)

// WithheldError is the error for content that the settings of an upstream may keep from being served. Its text is the
// same whether or not the content exists, here or at the upstream.
type WithheldError struct {
	Repo oci.Repo
	// Unknown is the error that the content would cause if it didn't exist, such as fsm.ErrManifestUnknown.
	Unknown error
}

// Error names the flags with which an administrator can allow the repository.
func (e *WithheldError) Error() string {
	return fmt.Sprintf("no such content in %s, or the cache doesn't serve it; an upstream's private repositories need "+
		"an --allow list that covers them, and public ones outside that list need --also-public", e.Repo)
}

// Unwrap returns the Unknown field.
func (e *WithheldError) Unwrap() error { return e.Unknown }

// ReadOnlyError is the error for a push to a mirrored repository.
type ReadOnlyError struct {
	Repo oci.Repo
	// Home is the repository's full name at the upstream.
	Home string
}

// Error tells the client where to push instead.
func (e *ReadOnlyError) Error() string {
	if string(e.Repo) == e.Home {
		return fmt.Sprintf("%s is mirrored from an upstream, and doesn't accept pushes; use another name", e.Repo)
	}
	return fmt.Sprintf("%s is a read-only mirror of %s; push there, or use another name", e.Repo, e.Home)
}

// relayDenial turns an upstream's explained refusal into a refusal for the client, and returns other errors unchanged.
// Retrying wouldn't help, and Docker and Podman don't show the message of a 503 response.
func relayDenial(err error) error {
	if failure, ok := errors.AsType[*remote.Error](err); ok && failure.Denial != "" {
		return forbid("the upstream %s refuses this request: %s", failure.Upstream, failure.Denial)
	}
	return err
}
