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
)

const (
	statusClientGone = 499 // only for logs and metrics
	maxDetails       = 100 // digests in an answer

	retrySoon      = 3 * time.Second
	retryLater     = 5 * time.Second
	retryMuchLater = 30 * time.Second
)

// ErrClientGone ends a request whose client closed the connection.
var ErrClientGone error = New(statusClientGone, Unknown, "the client closed the connection")

// responses has the answer to each error of the packages that the API uses.
var responses = []struct {
	err     error
	status  int
	code    string
	retry   time.Duration
	message string
}{
	{fsm.ErrNameInvalid, 400, NameInvalid, 0,
		"invalid repository name: use lower-case letters, digits and single . _ - between them, with parts " +
			"separated by /, at most 255 characters"},
	{fsm.ErrTagInvalid, 400, TagInvalid, 0,
		"invalid tag: start with a letter, digit or _, then use letters, digits and . _ -, at most 128 " +
			"characters"},
	{fsm.ErrDigestInvalid, 400, DigestInvalid, 0,
		"invalid digest: use sha256 with 64 or sha512 with 128 lower-case hex digits"},
	{fsm.ErrNameUnknown, 404, NameUnknown, 0, "no such repository; `pier repo ls` lists the repositories"},
	{fsm.ErrManifestUnknown, 404, ManifestUnknown, 0,
		"no such image in this repository; `pier tag ls` lists its tags"},
	{fsm.ErrManifestInvalid, 400, ManifestInvalid, 0,
		"another version of pier refuses this manifest; run the same version on all nodes"},
	{fsm.ErrMediaType, 409, ManifestInvalid, 0,
		"the repository has this image with another media type; delete it before you push it with this one"},
	{fsm.ErrManifestTooBig, 413, ManifestInvalid, 0, "the manifest is larger than 4 MiB; move data into blobs"},
	{fsm.ErrBlobUnknown, 404, BlobUnknown, 0, "no such blob in this repository; push it or mount it"},
	{fsm.ErrBlobReplaced, 503, Unavailable, retrySoon, "a blob was deleted and uploaded again during the push; try again"},
	{fsm.ErrConditionFailed, 412, PreconditionFailed, 0,
		"the tag doesn't match If-Match or If-None-Match; read it again"},
	{fsm.ErrSizeMismatch, 400, SizeInvalid, 0,
		"the registry has a blob with this digest and another size; a disk may be failing, so run `pier scrub --now`"},
	{fsm.ErrTooManyTags, 409, Conflict, 0, "the manifest has more than 10,000 tags; delete tags first"},
	{fsm.ErrTagExists, 409, Conflict, 0, "the tag points at another image; use another tag, or delete it first"},
	{fsm.ErrTagImmutable, 403, Denied, 0,
		"a policy makes this tag immutable; push to another tag (`pier policy explain` shows the policy)"},
	{fsm.ErrDeletesImmutable, 403, Denied, 0,
		"this would remove an immutable tag, which needs the right admin on the repository (`pier policy explain` " +
			"shows the policy)"},
	{images.ErrTagLimit, 413, TagInvalid, 0, images.ErrTagLimit.Error()},
	{mirror.ErrUnknown, 404, NameUnknown, 0, mirror.ErrUnknown.Error()},
	{webhook.ErrUnknown, 404, NameUnknown, 0, webhook.ErrUnknown.Error()},
	{mirror.ErrNotWaiting, 404, NameUnknown, 0, mirror.ErrNotWaiting.Error()},
	{fsm.ErrNotCopy, 503, Unavailable, retrySoon, "the upstream of this repository has just changed; try again"},
	{fsm.ErrRepoExists, 409, Conflict, 0, "a repository already has this name; use another name"},
	{fsm.ErrQuota, 403, Denied, 0,
		"the repository has reached its quota; delete images and let an administrator run `pier gc --now`, or " +
			"raise the quota"},
	{fsm.ErrHeld, 409, Conflict, 0,
		"a backup is running and needs all images; try again when it has ended, or in 10 minutes if it was killed"},
	{fsm.ErrCommandInvalid, 400, Invalid, 0, "a value in this request is out of range"},
	{fsm.ErrPolicyInvalid, 400, Invalid, 0,
		"not a valid policy; the pattern must be NAME, PREFIX/** or **, and patterns of tags look like v*"},
	{fsm.ErrPolicyUnknown, 404, NameUnknown, 0, "no such policy; `pier policy ls` lists the policies"},

	{fsm.ErrPrincipalUnknown, 404, NameUnknown, 0,
		"no such user or robot; `pier user ls` and `pier robot ls` list them"},
	{fsm.ErrPrincipalExists, 409, Conflict, 0, "a user or robot already has this name"},
	{fsm.ErrPrincipalChanged, 409, Conflict, 0,
		"this user or robot was changed at the same time; check it and try again"},
	{fsm.ErrGrantUnknown, 404, NameUnknown, 0, "no such grant; `pier access ls` lists the grants"},
	{fsm.ErrDocumentUnknown, 404, NameUnknown, 0, "no such provider or trust rule; the ls command lists them"},
	{fsm.ErrDocumentExists, 409, Conflict, 0, "the name is already in use"},
	{fsm.ErrDocumentChanged, 409, Conflict, 0, "another request has just changed this; check it and try again"},
	{fsm.ErrDocumentTooBig, 413, Unsupported, 0, "the settings are larger than 256 KiB"},

	{fsm.ErrAccessChanged, 503, Unavailable, retrySoon, "permissions changed during this request; try again"},
	{fsm.ErrHalted, 503, Unavailable, retryMuchLater,
		"this node stopped applying changes; see its log, and use another node"},
	{fsm.ErrStale, 503, Unavailable, retrySoon, "the change took too long and was dropped; try again"},
	{cluster.ErrNotMember, 503, Unavailable, 0, cluster.ErrNotMember.Error()},
	// Docker and Podman show an error's text only for a 4xx, and all clients that repeat a request after a 503 also do so
	// after a 408.
	{images.ErrNoMajority, 408, Unavailable, retryLater, images.ErrNoMajority.Error()},
	{model.ErrUnavailable, 503, Unavailable, retrySoon, "the cluster can't answer now; try again"},

	{blobsync.ErrUploadUnknown, 404, UploadUnknown, 0,
		"no such upload: it was finished or cancelled, it expired, or its node is gone; start the blob again " +
			"with a POST"},
	{blobsync.ErrUploadBusy, 503, Unavailable, retrySoon,
		"another request is writing to this upload; wait, then get its range"},
	{blobsync.ErrDigestMismatch, 400, DigestInvalid, 0,
		"the received bytes don't match this digest; the upload is kept, so you can try again with the right " +
			"digest"},
	// A full disk is 408 and not 503 or 507: Docker and Podman show an error's text only if its status is below 500.
	{blobsync.ErrNodesFull, 408, Unavailable, retryMuchLater,
		"too many of the nodes' disks are full or refuse writes; `pier doctor` says what to do before you push"},
	{disk.ErrNoInodes, 408, Unavailable, retryMuchLater,
		"the disk of this node is full: it has run out of inodes; delete files or push to another node"},
	{disk.ErrNoSpace, 408, Unavailable, retryMuchLater,
		"the disk of this node is full; free space or push to another node"},
	{blobsync.ErrLost, 503, Unavailable, retrySoon,
		"the disk of this node lost the upload; start it again, preferably at another node"},
	{disk.ErrFaulty, 408, Unavailable, retryMuchLater,
		"the disk of this node refuses writes; push to another node, and run `pier doctor` to see the cause"},
	{blobsync.ErrNoHolder, 503, Unavailable, retrySoon, "no node that has this blob can be reached; try again later"},

	{limits.ErrFlood, 429, TooManyRequests, retryLater,
		"too many requests from this address are waiting; try again later or use another node"},
	{limits.ErrBusy, 503, Unavailable, retryLater, "this node is busy; try again or use another node"},
	{syscall.EIO, 503, Unavailable, retryMuchLater, "the disk of this node failed; see its log, and use another node"},
	{syscall.EROFS, 503, Unavailable, retryMuchLater,
		"the disk of this node became read-only; see its log, and use another node"},
	{syscall.EMFILE, 503, Unavailable, retrySoon,
		"this node has too many open files and connections; try again or use another node"},
	{context.DeadlineExceeded, 503, Unavailable, retrySoon, "the answer took too long; try again"},
	// A client that disconnects also cancels the context, but request.Info.Fail turns that into ErrClientGone.
	{context.Canceled, 503, Unavailable, retrySoon, "this node is stopping; try again or use another node"},
}

// From returns the answer to an error. An unknown error gets a 500 without details.
func From(err error) *Error {
	var known *Error
	if errors.As(err, &known) {
		return known
	}
	if refused, ok := errors.AsType[*images.RequestError](err); ok {
		return fromRefusal(refused)
	}
	if e := fromTyped(err); e != nil {
		return e
	}
	for _, a := range responses {
		if errors.Is(err, a.err) {
			return &Error{Status: a.status, Code: a.code, Message: a.message, RetryAfter: a.retry}
		}
	}
	return New(500, Unknown, "internal error; the registry's log has the details under this X-Request-Id")
}

// fromTyped answers the errors that carry details.
func fromTyped(err error) *Error {
	var body *BodyError
	var manifest *fsm.ManifestError
	var missing *fsm.MissingError
	var referenced *fsm.ReferencedError
	var short *blobsync.ShortError
	var fewHolders *blobsync.FewHoldersError
	var unavailable *model.UnavailableError
	var damaged *fsm.DamagedManifestError
	var wrongDigest *images.DigestError
	var wrongSize *fsm.SizeError
	var isCopy *mirror.ReadOnlyError
	var setting *model.SettingError
	var unsigned *images.UnsignedError
	switch {
	case errors.As(err, &unsigned):
		return New(403, Denied, "%v", unsigned)
	case errors.As(err, &isCopy):
		return New(405, Unsupported, "%v", isCopy)
	case errors.As(err, &setting):
		return fromSetting(setting)
	case errors.As(err, &wrongDigest):
		return New(400, DigestInvalid, "%v", wrongDigest)
	case errors.As(err, &wrongSize):
		return New(400, SizeInvalid, "%v", wrongSize)
	case errors.As(err, &damaged):
		return &Error{Status: 503, Code: Unavailable, RetryAfter: retrySoon,
			Message: "this node's copy of the manifest is damaged, and no other node sent one; push the image again"}
	case errors.As(err, &body):
		return fromBody(body)
	case errors.As(err, &manifest):
		return New(400, ManifestInvalid, "invalid manifest: %s", manifest.Reason)
	case errors.As(err, &missing):
		return &Error{Status: 400, Code: ManifestBlobUnknown, Detail: digestDetail("digests", missing.Digests),
			Message: "the manifest references content that this repository doesn't have; push it first (an index " +
				"may lack platforms after `pier policy set PATTERN --sparse-indexes`)"}
	case errors.As(err, &referenced):
		return &Error{Status: 405, Code: Unsupported, Detail: digestDetail("manifests", referenced.Manifests),
			Message: "images in this repository contain this blob or manifest; delete those images first"}
	case errors.As(err, &fewHolders): // 408 like a full disk, so that clients show the text
		return New(408, Unavailable, "%v", fewHolders)
	case errors.As(err, &short):
		return &Error{Status: 503, Code: Unavailable, RetryAfter: retrySoon, Detail: digestDetail("digests", short.Digests),
			Message: "too few nodes have copies of all blobs yet; copying continues, push the manifest again"}
	case errors.As(err, &unavailable):
		retry := max(cmp.Or(unavailable.RetryAfter, retrySoon), time.Second)
		return &Error{Status: 503, Code: Unavailable, RetryAfter: retry, Message: unavailable.Error()}
	}
	return nil
}

func fromBody(e *BodyError) *Error {
	const kept = "; if the upload has a session, the received bytes are kept: get its range"
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(e, io.ErrUnexpectedEOF), errors.Is(e, io.EOF):
		return New(400, SizeInvalid, "the body is shorter than its Content-Length"+kept)
	case errors.As(e, &timeout) && timeout.Timeout():
		return New(408, UploadInvalid, "the body arrived too slowly"+kept)
	}
	return New(400, UploadInvalid, "the body could not be read"+kept)
}

func digestDetail(key string, digests []digest.Digest) map[string]any {
	out := map[string]any{key: digests}
	if len(digests) > maxDetails {
		out[key] = digests[:maxDetails]
		out["more"] = len(digests) - maxDetails
	}
	return out
}

// fromSetting answers an invalid setting. The detail names the setting, so that a client can point at its own flag or
// form field.
func fromSetting(err *model.SettingError) *Error {
	response := New(400, Invalid, "%v", err)
	if err.Setting != "" {
		response.Detail = map[string]string{"setting": err.Setting}
	}

	return response
}
