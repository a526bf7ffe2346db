package oci

import "errors"

// The parsers return these errors.
var (
	ErrHostInvalid     = errors.New("not a host with an optional port")
	ErrNameInvalid     = errors.New("not a repository name")
	ErrTagInvalid      = errors.New("not a valid tag name")
	ErrDigestInvalid   = errors.New("not a sha256 or sha512 digest")
	ErrManifestInvalid = errors.New("not a valid manifest")
	ErrManifestTooBig  = errors.New("the manifest is larger than 4 MiB")
)

// ManifestError explains why a manifest is invalid. The reason isn't replicated, so a command with an invalid manifest
// is refused with a plain ErrManifestInvalid.
type ManifestError struct{ Reason string }

func (e *ManifestError) Error() string { return ErrManifestInvalid.Error() + ": " + e.Reason }

// Is makes errors.Is(err, ErrManifestInvalid) true for every ManifestError.
func (e *ManifestError) Is(target error) bool { return target == ErrManifestInvalid }
