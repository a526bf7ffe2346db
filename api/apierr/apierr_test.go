package apierr

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"pier/blobsync"
	"pier/cluster"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
)

func TestKnownErrorsMapToHTTPResponses(t *testing.T) {
	for _, err := range []error{
		oci.ErrNameInvalid, oci.ErrTagInvalid, oci.ErrDigestInvalid, fsm.ErrNameUnknown, fsm.ErrManifestUnknown,
		oci.ErrManifestTooBig,
		fsm.ErrBlobUnknown, fsm.ErrConditionFailed, fsm.ErrSizeMismatch, fsm.ErrStale, fsm.ErrHalted, fsm.ErrCommandInvalid,
		oci.ErrManifestInvalid, &oci.ManifestError{Reason: "x"}, &fsm.MissingError{}, &fsm.ReferencedError{},
		model.ErrUnavailable, &model.UnavailableError{},
		blobsync.ErrUploadUnknown, blobsync.ErrUploadBusy, blobsync.ErrDigestMismatch, disk.ErrNoSpace,
		blobsync.ErrNoHolder, &blobsync.TooFewReplicasError{}, &blobsync.FewHoldersError{},
		&os.PathError{Err: syscall.EIO}, &os.PathError{Err: syscall.EROFS}, &os.PathError{Err: syscall.EMFILE},
		context.DeadlineExceeded,
	} {
		p := From(fmt.Errorf("wrapped: %w", err))
		if p.Status == 500 || p.Message == "" || strings.Contains(p.Message, "wrapped") {
			t.Errorf("From(%v) = %v, want a status other than 500, and a message without the wrapper's text", err, p)
		}
		if p.Status == 503 && p.RetryAfter == 0 {
			t.Errorf("From(%v) has status 503 and no Retry-After, want a retry delay", err)
		}
	}

	if p := From(errors.New("secret path")); p.Status != 500 || strings.Contains(p.Message, "secret") {
		t.Errorf("From(an unknown error) = %v, want a 500 that hides the error's text", p)
	}
}

// A removed node refuses reads with a status that makes clients try another node.
func TestRemovedNodeIsUnavailable(t *testing.T) {
	if got := From(cluster.ErrNotMember); got.Status != 503 {
		t.Errorf("From(ErrNotMember) = %v, want status 503", got)
	}
}
