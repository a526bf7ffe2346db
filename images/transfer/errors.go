package transfer

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/remote"
	"pier/internal/model"
)

var (
	// ErrWrongBytes means that the bytes of a blob don't match its digest or its size.
	ErrWrongBytes = errors.New("the source has wrong bytes")

	// ErrTooManyManifests means that an image's graph of manifests is too large or too deeply nested to be copied.
	ErrTooManyManifests = fmt.Errorf(
		"the image has more than %d manifests and referrers, or more than %d levels of indexes",
		inspect.MaxManifests, inspect.MaxDepth)
)

func wrongBytes(d digest.Digest) error {
	return fmt.Errorf("%w for the layer %s", ErrWrongBytes, d)
}

// absentError wraps the error for a repository or an image that was selected, but doesn't exist.
type absentError struct{ error }

func (e absentError) Unwrap() error { return e.error }

var errNoMatch = absentError{errors.New("the source has no images that match")}

// SourceLacks reports whether a copy or an export has failed because the source doesn't have what was selected. An
// image that lacks one of its parts doesn't count, because it exists.
func SourceLacks(err error) bool {
	_, isAbsent := errors.AsType[absentError](err)
	return isAbsent
}

// missingError names something that the source lacks. It matches fs.ErrNotExist.
type missingError string

func (e missingError) Error() string { return "the source lacks " + string(e) }
func (e missingError) Unwrap() error { return fs.ErrNotExist }

func missingLayer(d digest.Digest) error {
	return missingError("the layer " + d)
}

func missingManifest(reference string) error {
	return missingError("the manifest " + reference)
}

// isMissing reports whether an error means that the source lacks something. Fatal errors don't count, because a missing
// control socket matches fs.ErrNotExist too.
func isMissing(err error) bool {
	return !isFatal(err) && errors.Is(err, fs.ErrNotExist)
}

// isTemporary reports whether another attempt might succeed, as it might after a 502 response.
func isTemporary(err error) bool {
	if failure, ok := errors.AsType[*remote.Error](err); ok {
		return failure.Outage
	}
	return errors.Is(err, model.ErrUnavailable)
}

// registryError rewords a *remote.Error for an import, whose source isn't called an upstream.
type registryError struct{ cause *remote.Error }

func (e registryError) Error() string { return e.cause.Upstream + ": " + e.cause.Reason }
func (e registryError) Unwrap() error { return e.cause }

// sparseError means that an index couldn't be copied, because the source lacks one of its manifests.
type sparseError struct{ missing digest.Digest }

func (e sparseError) Error() string {
	return fmt.Sprintf("%v; to accept an index with only some platforms, run `pier policy set` with --sparse-indexes",
		e.Unwrap())
}

func (e sparseError) Unwrap() error {
	return missingManifest(e.missing.String())
}

// fatalError ends a transfer, because all further images would fail too.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func isFatal(err error) bool {
	_, fatal := errors.AsType[fatalError](err)
	return fatal
}

// classify wraps an error from the cluster in a fatalError, unless the error is nil or affects only one image. It
// leaves the results of convertPushError as they are.
func classify(err error) error {
	if err == nil || errors.Is(err, model.ErrOriginIgnored) || isPushError(err) {
		return err
	}

	status := statusOf(err)
	affectsAllImages := status == http.StatusUnauthorized || errors.Is(err, model.ErrNoQuorum)
	if status/100 == 4 && !affectsAllImages {
		return err
	}
	return fatalError{err}
}

// statusOf returns the HTTP status with which the cluster refused a request, or 0 for any other error.
func statusOf(err error) int {
	var refusal interface{ StatusCode() int }
	if errors.As(err, &refusal) {
		return refusal.StatusCode()
	}
	return 0
}
