package apierr

import (
	"cmp"
	"context"
	"errors"
	"io"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/cluster"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// statusClientGone is the unofficial status for a request whose client has disconnected. It appears only in logs and
	// metrics.
	statusClientGone = 499
	// maxDetails is how many digests an error response may list.
	maxDetails = 100

	// These are the values for the Retry-After header.
	retrySoon      = 3 * time.Second
	retryLater     = 5 * time.Second
	retryMuchLater = 30 * time.Second
)

// ErrClientGone means that the client closed the connection before its request was finished.
var ErrClientGone error = New(statusClientGone, Unknown, "the client closed the connection")

// responses maps the sentinel errors of the lower packages to HTTP responses. The first match wins, so an error must be
// listed before any more general error that it wraps.
var responses = []struct {
	err     error
	status  int
	code    string
	retry   time.Duration
	message string
}{
	{oci.ErrNameInvalid, 400, NameInvalid, 0,
		"invalid repository name: use lower-case letters, digits and single . _ - between them, with parts " +
			"separated by /, at most 255 characters"},
	{oci.ErrTagInvalid, 400, TagInvalid, 0,
		"invalid tag: start with a letter, digit or _, then use letters, digits and . _ -, at most 128 " +
			"characters"},
	{oci.ErrDigestInvalid, 400, DigestInvalid, 0,
		"invalid digest: use sha256 with 64 or sha512 with 128 lower-case hex digits"},
	{fsm.ErrNameUnknown, 404, NameUnknown, 0, "no such repository; `pier repo ls` lists the repositories"},
	{fsm.ErrManifestUnknown, 404, ManifestUnknown, 0,
		"no such image in this repository; `pier image ls` lists its tags"},
	{oci.ErrManifestInvalid, 400, ManifestInvalid, 0,
		"another version of pier refuses this manifest; run the same version on all nodes"},
	{fsm.ErrMediaType, 409, ManifestInvalid, 0,
		"the repository has this image with another media type; delete the image before you push it with this media type"},
	{oci.ErrManifestTooBig, 413, ManifestInvalid, 0, "the manifest is larger than 4 MiB; move data into blobs"},
	{fsm.ErrBlobUnknown, 404, BlobUnknown, 0, "no such blob in this repository; push it or mount it"},
	{fsm.ErrBlobReplaced, 503, Unavailable, retrySoon, "a blob was deleted and uploaded again during the push; try again"},
	{fsm.ErrConditionFailed, 412, PreconditionFailed, 0,
		"the tag doesn't match If-Match or If-None-Match; fetch the tag's current digest and try again"},
	{fsm.ErrSizeMismatch, 400, SizeInvalid, 0,
		"the registry has a blob with this digest but a different size; a disk may be failing, " +
			"so run `pier storage scrub --now`"},
	{fsm.ErrTooManyTags, 409, Conflict, 0,
		"this would remove too much at once (at most 500 tags, or 10,000 for administrators); " +
			"delete the tags first with `pier image rm`, and empty the trash instead of purging"},
	{fsm.ErrTagExists, 409, Conflict, 0, "the tag points at another image; use another tag, or delete it first"},
	{fsm.ErrTagImmutable, 403, Denied, 0,
		"a policy makes this tag immutable; push to another tag (`pier policy explain` shows the policy)"},
	{fsm.ErrDeletesImmutable, 403, Denied, 0,
		"this would remove an immutable tag, and you may not override its policy; ask an administrator " +
			"(`pier policy explain` shows the policy)"},
	{images.ErrTagLimit, 413, TagInvalid, 0, images.ErrTagLimit.Error()},
	{mirror.ErrUnknown, 404, NameUnknown, 0, mirror.ErrUnknown.Error()},
	{webhook.ErrUnknown, 404, NameUnknown, 0, webhook.ErrUnknown.Error()},
	{mirror.ErrNotPurged, 404, NameUnknown, 0, mirror.ErrNotPurged.Error()},
	{mirror.ErrNotWaiting, 404, NameUnknown, 0, mirror.ErrNotWaiting.Error()},
	{fsm.ErrNotMirrored, 503, Unavailable, retrySoon, "the upstream of this repository has just changed; try again"},
	{fsm.ErrRepoExists, 409, Conflict, 0, "a repository already has this name; use another name"},
	{fsm.ErrQuota, 403, Denied, 0,
		"the repository has reached its quota; raise the quota, or, unless this image alone exceeds it, delete images " +
			"and have an administrator or owner run `pier storage gc --now` for the repository; " +
			"`pier storage gc --now --untagged` also removes replaced images"},
	{fsm.ErrHeld, 409, Conflict, 0,
		"a backup is running and needs all images; try again when it has ended, or in 10 minutes if it was killed"},
	{fsm.ErrCommandInvalid, 400, Invalid, 0, "a value in this request is out of range"},
	{fsm.ErrPolicyInvalid, 400, Invalid, 0,
		"not a valid policy; the pattern must be NAME, PREFIX/** or **, and tag patterns look like v*"},
	{fsm.ErrPolicyLimit, 400, Invalid, 0,
		"a policy can have 20 retention rules, and a namespace 100 policies of 8 KiB each; remove or combine some"},
	{fsm.ErrAllowlistFull, 400, Invalid, 0, "a team can have 500 allowlist entries; remove some, or use broader patterns"},
	{fsm.ErrPolicyUnknown, 404, NameUnknown, 0, "no such policy; `pier policy ls` lists the policies"},

	{fsm.ErrPrincipalUnknown, 404, NameUnknown, 0,
		"no such user or robot; `pier user ls` and `pier robot ls` list them"},
	{fsm.ErrPrincipalExists, 409, Conflict, 0, "a user or robot already has this name or login"},
	{fsm.ErrPrincipalChanged, 409, Conflict, 0,
		"this user or robot was changed at the same time; check it and try again"},
	{fsm.ErrGrantUnknown, 404, NameUnknown, 0, "no such grant; `pier access ls` lists the grants"},
	{fsm.ErrDocumentUnknown, 404, NameUnknown, 0, "no such provider or trust rule; the ls command lists them"},
	{fsm.ErrDocumentExists, 409, Conflict, 0, "the name is already in use"},
	{fsm.ErrDocumentChanged, 409, Conflict, 0, "another request has just changed these settings; try again"},
	{fsm.ErrDocumentTooBig, 413, Unsupported, 0, "the settings are larger than 256 KiB"},

	{fsm.ErrAccessChanged, 503, Unavailable, retrySoon, "permissions changed during this request; try again"},
	{fsm.ErrHalted, 503, Unavailable, retryMuchLater,
		"this node stopped applying changes; see its log, and use another node"},
	{fsm.ErrStale, 503, Unavailable, retrySoon, "the change took too long and was dropped; try again"},
	{cluster.ErrNotMember, 503, Unavailable, 0, cluster.ErrNotMember.Error()},
	// Docker and Podman show the message only for a 4xx status, so this is 408 instead of 503. All clients that retry
	// after 503 also retry after 408, but BuildKit then doesn't pause; see docs/reference/retries.md.
	{images.ErrNoMajority, 408, Unavailable, retryLater, images.ErrNoMajority.Error()},
	{model.ErrUnavailable, 503, Unavailable, retrySoon, "the cluster is temporarily unavailable; try again"},

	{blobsync.ErrUploadUnknown, 404, UploadUnknown, 0,
		"no such upload: it was finished or cancelled, it expired, or its node is gone; restart the upload " +
			"with a POST"},
	// go-containerregistry restarts an upload after BLOB_UPLOAD_INVALID, but not after BLOB_UPLOAD_UNKNOWN.
	{images.ErrUploadLost, 404, UploadInvalid, 0, images.ErrUploadLost.Error()},
	{blobsync.ErrNoSecondCopy, 503, Unavailable, retrySoon,
		"no other node could copy this blob; send it again, and see `pier cluster status` if that keeps failing"},
	// As for a lost upload, status 404 tells clients that repeating only this request is useless.
	{images.ErrBlobStranded, 404, BlobUnknown, 0, images.ErrBlobStranded.Error()},
	{blobsync.ErrUploadBusy, 503, Unavailable, retrySoon,
		"another request is writing to this upload; wait, then GET the upload to see where to continue"},
	{blobsync.ErrDigestMismatch, 400, DigestInvalid, 0,
		"the received bytes don't match this digest; the upload is kept, so you can try again with the right " +
			"digest"},
	// A full disk gets status 408 instead of 503 or 507, because Docker and Podman show the message only for a 4xx status.
	{blobsync.ErrNodesFull, 408, Unavailable, retryMuchLater,
		"too many of the nodes' disks are full or refuse writes; `pier doctor` says what to do before you push"},
	{disk.ErrNoInodes, 408, Unavailable, retryMuchLater,
		"the disk of this node is full: it has run out of inodes; delete files or push to another node"},
	{disk.ErrNoSpace, 408, Unavailable, retryMuchLater,
		"the disk of this node is full; try again or push to another node; `pier doctor` says what would free space"},
	{blobsync.ErrLost, 503, Unavailable, retrySoon,
		"the disk of this node lost the upload; start it again, preferably on another node"},
	{disk.ErrFaulty, 408, Unavailable, retryMuchLater,
		"the disk of this node refuses writes; push to another node, and run `pier doctor` to see the cause"},
	{model.ErrBucket, 503, Unavailable, retryLater,
		"this blob isn't cached, and the registry's bucket can't be read; try again later"},
	{fsm.ErrBucketChanged, 409, Denied, 0, "the bucket was changed at the same time; " +
		"check `pier storage bucket show`, and try again"},
	{blobsync.ErrNoHolder, 503, Unavailable, retrySoon, "no node that has this blob can be reached; try again later"},

	{limits.ErrFlood, 429, TooManyRequests, retryLater,
		"too many requests from this address are waiting; try again later or use another node"},
	{limits.ErrBusy, 503, Unavailable, retryLater, "this node is busy; try again or use another node"},
	{syscall.EIO, 503, Unavailable, retryMuchLater, "the disk of this node failed; see its log, and use another node"},
	{syscall.EROFS, 503, Unavailable, retryMuchLater,
		"the disk of this node became read-only; see its log, and use another node"},
	{syscall.EMFILE, 503, Unavailable, retrySoon,
		"this node has too many open files and connections; try again or use another node"},
	{context.DeadlineExceeded, 503, Unavailable, retrySoon, "the request timed out; try again"},
	// A client that disconnects also cancels the context, but request.Info.Fail turns that into ErrClientGone.
	{context.Canceled, 503, Unavailable, retrySoon, "this node is stopping; try again or use another node"},
}

// refusingRules names the policy rule behind an error, so that scripts can tell it from a missing permission.
var refusingRules = map[error]string{
	fsm.ErrTagImmutable:     "immutable",
	fsm.ErrDeletesImmutable: "immutable",
	fsm.ErrQuota:            "quota",
}

// From returns the HTTP response for an error, and never returns nil. If err wraps an *Error, From returns that *Error.
// An error that From doesn't know becomes status 500 with a generic message, so that no internal details reach the
// client.
func From(err error) *Error {
	if response, ok := errors.AsType[*Error](err); ok {
		return response
	}

	if refused, ok := errors.AsType[*images.RequestError](err); ok {
		return fromRefusal(refused)
	}

	if response := fromTyped(err); response != nil {
		return response
	}

	for _, entry := range responses {
		if errors.Is(err, entry.err) {
			response := &Error{Status: entry.status, Code: entry.code, Message: entry.message, RetryAfter: entry.retry}
			if rule, ok := refusingRules[entry.err]; ok {
				response.Detail = map[string]any{"rule": rule}
			}
			return response
		}
	}

	return New(500, Unknown, "internal error; the registry's log has the details under this X-Request-Id")
}

// fromTyped returns the response for the error types that carry details, or nil if err is none of them.
func fromTyped(err error) *Error {
	if gate, ok := errors.AsType[*images.ScanGateError](err); ok {
		detail := map[string]any{"rule": "scanned-tags"}
		if gate.AwaitsScan {
			detail["awaits_scan"] = true
		}
		return &Error{Status: 403, Code: Denied, Message: err.Error(), Detail: detail}
	}
	if _, ok := errors.AsType[*images.UnsignedError](err); ok {
		return &Error{Status: 403, Code: Denied, Message: err.Error(), Detail: map[string]any{"rule": "signers"}}
	}

	if withheld, ok := errors.AsType[*mirror.WithheldError](err); ok {
		return New(404, From(withheld.Unknown).Code, "%v", withheld)
	}
	if mirrored, ok := errors.AsType[*mirror.ReadOnlyError](err); ok {
		return New(405, Unsupported, "%v", mirrored)
	}

	if setting, ok := errors.AsType[*model.SettingError](err); ok {
		return fromSetting(setting)
	}

	if response := fromContent(err); response != nil {
		return response
	}

	return fromCluster(err)
}

// fromContent returns the response for an error about a blob, a manifest or a request body, or nil for other errors.
func fromContent(err error) *Error {
	if wrongDigest, ok := errors.AsType[*images.DigestError](err); ok {
		return New(400, DigestInvalid, "%v", wrongDigest)
	}

	if wrongSize, ok := errors.AsType[*fsm.SizeError](err); ok {
		return New(400, SizeInvalid, "%v", wrongSize)
	}

	if _, ok := errors.AsType[*fsm.DamagedManifestError](err); ok {
		return &Error{
			Status:     503,
			Code:       Unavailable,
			Message:    "this node's copy of the manifest is damaged, and no other node could supply it; push the image again",
			RetryAfter: retrySoon,
		}
	}

	if body, ok := errors.AsType[*BodyError](err); ok {
		return fromBody(body)
	}

	if invalid, ok := errors.AsType[*oci.ManifestError](err); ok {
		return New(400, ManifestInvalid, "invalid manifest: %s", invalid.Reason)
	}

	if missing, ok := errors.AsType[*fsm.MissingError](err); ok {
		return &Error{
			Status: 400,
			Code:   ManifestBlobUnknown,
			Message: "the manifest references content that this repository doesn't have; push it first (an index " +
				"may lack platforms after `pier policy set PATTERN --sparse-indexes`)",
			Detail: digestDetail("digests", missing.Digests),
		}
	}

	if missing, ok := errors.AsType[*images.MissingLayersError](err); ok {
		return &Error{
			Status:  400,
			Code:    ManifestBlobUnknown,
			Message: missing.Error(),
			Detail:  digestDetail("digests", missing.Digests()),
		}
	}

	if referenced, ok := errors.AsType[*fsm.ReferencedError](err); ok {
		return &Error{
			Status:  405,
			Code:    Unsupported,
			Message: "images in this repository contain this blob or manifest; delete those images first",
			Detail:  digestDetail("manifests", referenced.Manifests),
		}
	}

	return nil
}

// fromCluster returns the response for an error about replication or the cluster's availability, or nil for other
// errors.
func fromCluster(err error) *Error {
	if tooLarge, ok := errors.AsType[*blobsync.TooLargeError](err); ok {
		if tooLarge.Other != "" {
			return &Error{Status: 408, Code: Unavailable, Message: tooLarge.Error(), RetryAfter: retrySoon}
		}

		// Clients would repeat the upload after status 408, and fill a disk each time.
		return New(413, SizeInvalid, "%v", tooLarge)
	}

	if fewHolders, ok := errors.AsType[*blobsync.FewHoldersError](err); ok {
		// As for a full disk, the status is 408 so that Docker and Podman show the message.
		return New(408, Unavailable, "%v", fewHolders)
	}

	if short, ok := errors.AsType[*blobsync.TooFewReplicasError](err); ok {
		return &Error{
			Status: 503,
			Code:   Unavailable,
			Message: "too few nodes have replicas of the image's blobs yet; " +
				"replication continues, so push the manifest again",
			Detail:     digestDetail("digests", short.Digests),
			RetryAfter: retrySoon,
		}
	}

	if unavailable, ok := errors.AsType[*model.UnavailableError](err); ok {
		retryAfter := max(cmp.Or(unavailable.RetryAfter, retrySoon), time.Second)
		return &Error{Status: 503, Code: Unavailable, Message: unavailable.Error(), RetryAfter: retryAfter}
	}

	return nil
}

// fromBody returns the response for a request whose body couldn't be read to its end.
func fromBody(e *BodyError) *Error {
	const kept = "; in an upload session, the received bytes are kept: GET the upload to see where to resume"

	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(e, io.ErrUnexpectedEOF), errors.Is(e, io.EOF):
		return New(400, SizeInvalid, "the body is shorter than its Content-Length"+kept)
	case errors.As(e, &timeout) && timeout.Timeout():
		return New(408, UploadInvalid, "the body arrived too slowly"+kept)
	}
	return New(400, UploadInvalid, "the body could not be read"+kept)
}

// digestDetail returns an Error.Detail that lists digests under key. A long list is truncated, and "more" then counts
// the omitted digests.
func digestDetail(key string, digests []digest.Digest) map[string]any {
	if len(digests) <= maxDetails {
		return map[string]any{key: digests}
	}

	return map[string]any{key: digests[:maxDetails], "more": len(digests) - maxDetails}
}

// fromSetting returns the response for an invalid setting. The detail names the setting, so that a client can point at
// its own flag or form field.
func fromSetting(err *model.SettingError) *Error {
	response := New(400, Invalid, "%v", err)
	if err.Setting != "" {
		response.Detail = map[string]string{"setting": err.Setting}
	}

	return response
}
