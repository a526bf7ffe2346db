package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/wait"
)

// uploadTimeout is how long an upload may make no progress. It is long, because a registry may verify and copy a large
// blob before it responds.
const uploadTimeout = 5 * time.Minute

// ErrHidden means that a registry refuses to say whether it has a manifest. Pier and Harbor do that for an image that
// violates a policy, and may still accept its push.
var ErrHidden = errors.New("the registry refuses to say whether it has the manifest")

// ErrPushAgain means that a Pier registry has a tag, but needs the tag's image once more, because it lacks a layer.
var ErrPushAgain = errors.New("the registry asks for the image again")

// Pusher pushes to one registry, as the OCI distribution specification describes. It needs only the pull and push
// permissions, and never deletes anything. It is safe for concurrent use.
//
// A request that gets status 429 or 503 is repeated. If the registry asks for a pause, all requests wait. The methods
// return the context's error if the context ends, and an *Error for any other failure.
type Pusher struct {
	client *Client
	pause  pause
	// uploads holds the URL of each upload that a refused mount has started, by repository and digest.
	uploads sync.Map
}

// NewPusher returns a Pusher that sends its requests with the client's credentials.
func NewPusher(c *Client) *Pusher {
	return &Pusher{client: c}
}

// Resolve returns the digest of the manifest that a tag or a digest refers to, or "" if the repository has no such
// manifest. It can also fail with ErrHidden, or return ErrPushAgain together with the digest.
func (p *Pusher) Resolve(ctx context.Context, repo, ref string) (digest.Digest, error) {
	var m Manifest
	err := p.do(ctx, repo, func(ctx context.Context) (err error) {
		m, err = p.statManifest(ctx, repo, ref)
		return err
	})

	switch statusOfFailure(err) {
	case http.StatusNotFound:
		return "", nil
	case http.StatusForbidden, http.StatusPreconditionFailed:
		return "", ErrHidden
	}

	if err == nil && m.needsPush {
		return m.Digest, ErrPushAgain
	}
	return m.Digest, err
}

func (p *Pusher) statManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	m, err := p.client.headManifest(ctx, repo, ref)
	if needsGet(ctx, err) {
		return p.client.downloadManifest(ctx, repo, ref)
	}
	return m, err
}

// needsGet reports whether a HEAD request has failed in such a way that a GET may succeed, or may explain the failure.
func needsGet(ctx context.Context, err error) bool {
	status := statusOf(err)
	return err != nil && status != http.StatusNotFound && !isBusy(status) && !traceOf(ctx).unreachable
}

// HasBlob reports whether a repository has a blob.
func (p *Pusher) HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	err := p.do(ctx, repo, func(ctx context.Context) error {
		path := "/blobs/" + d.String()

		err := p.find(ctx, http.MethodHead, repo, path)
		if needsGet(ctx, err) {
			return p.find(ctx, http.MethodGet, repo, path)
		}
		return err
	})

	if statusOfFailure(err) == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// find requests content without reading it.
func (p *Pusher) find(ctx context.Context, method, repo, path string) error {
	resp, err := p.client.send(ctx, method, repo, path, http.Header{})
	if err == nil {
		discard(resp)
	}
	return err
}

// MountBlob links a blob from another repository of the registry, and reports whether that was possible. If it wasn't,
// the caller should continue with PushBlob.
func (p *Pusher) MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error) {
	source := p.client.reference(from)
	ctx = auth.AppendRepositoryScope(ctx, source, auth.ActionPull)

	var upload *url.URL
	err := p.do(ctx, repo, func(ctx context.Context) (err error) {
		upload, err = p.startUpload(ctx, repo, url.Values{"mount": {d.String()}, "from": {source.Repository}})
		return err
	})

	switch {
	case IsRefusal(err):
		return false, nil
	case err != nil:
		return false, err
	case upload == nil:
		return true, nil
	}

	// The registry has started an upload instead. Canceling that upload may need the permission to delete.
	p.uploads.Store(repo+"@"+d.String(), upload)
	return false, nil
}

// startUpload returns the URL of a new upload, or nil if the registry has mounted the blob that the query names.
func (p *Pusher) startUpload(ctx context.Context, repo string, query url.Values) (*url.URL, error) {
	req, err := p.newRequest(ctx, http.MethodPost, repo, "/blobs/uploads/", query)
	if err != nil {
		return nil, err
	}

	resp, err := p.write(req)
	if err != nil {
		return nil, err
	}
	discard(resp)

	if resp.StatusCode == http.StatusCreated && query.Has("mount") {
		return nil, nil
	}

	upload, err := resp.Location()
	if err != nil {
		return nil, invalidContent("the registry doesn't say where to upload a layer")
	}
	return upload, nil
}

// PushBlob uploads a blob in one request, which streams the content. It calls open once for each attempt.
func (p *Pusher) PushBlob(ctx context.Context, repo string, b model.Blob, open func() (io.ReadCloser, error)) error {
	return p.do(ctx, repo, func(ctx context.Context) error {
		upload, err := p.takeUpload(ctx, repo, b.Digest)
		if err != nil {
			return err
		}
		if err := p.pause.wait(ctx); err != nil {
			return err
		}

		// The registry's own parameters may be signed, so they keep their order and their encoding.
		if upload.RawQuery != "" {
			upload.RawQuery += "&"
		}
		upload.RawQuery += "digest=" + url.QueryEscape(b.Digest.String())

		traceOf(ctx).timeout = uploadTimeout
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, upload.String(), http.NoBody)
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/octet-stream")

		_, err = p.put(req, b.Size, open)
		return err
	})
}

// takeUpload returns the URL of the upload that MountBlob has left for a blob, or else that of a new upload.
func (p *Pusher) takeUpload(ctx context.Context, repo string, d digest.Digest) (*url.URL, error) {
	if upload, isStarted := p.uploads.LoadAndDelete(repo + "@" + d.String()); isStarted {
		return upload.(*url.URL), nil
	}
	return p.startUpload(ctx, repo, nil)
}

// PushManifest stores a manifest, and points m.Tag at it if that is set, whatever the tag pointed at before. It fails
// if the registry gives the manifest another digest. Only Pier understands the options in m.Header.
func (p *Pusher) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	ref := cmp.Or(m.Tag, m.Digest.String())
	var query url.Values

	// A push by tag would give the manifest a SHA-256 digest.
	needsTagParameter := m.Tag != "" && m.Digest.Algorithm() != digest.Canonical
	if needsTagParameter {
		ref = m.Digest.String()
		query = url.Values{"tag": {m.Tag}}
	}

	return p.do(ctx, repo, func(ctx context.Context) error {
		traceOf(ctx).timeout = uploadTimeout
		req, err := p.newRequest(ctx, http.MethodPut, repo, "/manifests/"+ref, query)
		if err != nil {
			return err
		}
		req.Header = m.Header()

		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil }
		header, err := p.put(req, int64(len(m.Body)), open)
		if err != nil {
			return err
		}

		stored, _ := oci.ParseDigest(header.Get("Docker-Content-Digest"))
		switch {
		case stored != "" && stored != m.Digest:
			return invalidContent(fmt.Sprintf("the registry has stored the manifest %s as %s", m.Digest, stored))
		case needsTagParameter && header.Get("OCI-Tag") == "":
			return invalidContent(fmt.Sprintf("the registry can't tag a manifest with a %s digest", m.Digest.Algorithm()))
		}
		return nil
	})
}

func (p *Pusher) newRequest(ctx context.Context, method, repo, path string, query url.Values) (*http.Request, error) {
	target := p.client.base.String() + "/v2/" + p.client.reference(repo).Repository + path
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	return http.NewRequestWithContext(ctx, method, target, http.NoBody)
}

// put sends a PUT request with a body of size bytes, and returns the headers of the response.
func (p *Pusher) put(req *http.Request, size int64, open func() (io.ReadCloser, error)) (http.Header, error) {
	if size > 0 {
		body, err := open()
		if err != nil {
			return nil, err
		}

		req.Body = body
		req.GetBody = open
		req.ContentLength = size
	}

	resp, err := p.write(req)
	if err != nil {
		return nil, err
	}

	discard(resp)
	return resp.Header, nil
}

// write sends a request that changes something, and returns the response if its status is 201, or 202 for a POST. No
// other status proves anything: after a redirect, 200 may be the response of a login page to a GET request.
func (p *Pusher) write(req *http.Request) (*http.Response, error) {
	resp, err := p.client.authorize(req)
	if err != nil {
		return nil, err
	}

	isStarted := req.Method == http.MethodPost && resp.StatusCode == http.StatusAccepted
	if resp.StatusCode != http.StatusCreated && !isStarted {
		discard(resp)
		return nil, &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return resp, nil
}

// do runs the requests of one operation with a token for pushes to the repository. It waits for a pause to end first,
// and repeats the operation while the registry is busy.
func (p *Pusher) do(ctx context.Context, repo string, operation func(context.Context) error) error {
	ctx = auth.AppendRepositoryScope(ctx, p.client.reference(repo), auth.ActionPull, auth.ActionPush)

	for attempt := 1; ; attempt++ {
		if err := p.pause.wait(ctx); err != nil {
			return err
		}

		traced, trace := withTrace(ctx, LongTimeout)
		trace.inspects = true
		trace.pushes = true

		err := operation(traced)
		if _, isLongPause := errors.AsType[*Error](err); err == nil || isLongPause {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}

		failure := p.client.newError(err, trace).explained(trace.explanation.text)
		delay := cmp.Or(trace.retryAfter, wait.Backoff{First: firstPause}.Nth(attempt))

		// Without Retry-After, a 503 may concern only this request.
		asksForPause := failure.IsRateLimit() || (isBusy(failure.Status) && trace.retryAfter > 0)
		if asksForPause {
			p.pause.start(*failure, delay)
			delay = 0
		}

		if !isBusy(failure.Status) || attempt == maxBusyAttempts {
			return p.findExtent(ctx, failure)
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}

// findExtent marks a failure as that of the whole registry if /v2/ fails too. A server error alone may concern one
// repository, and some registries respond with 401 for a repository that doesn't exist.
func (p *Pusher) findExtent(ctx context.Context, failure *Error) error {
	if !failure.Outage && failure.Status != http.StatusUnauthorized {
		return failure
	}
	if err := p.pause.wait(ctx); err != nil {
		return err
	}

	if p.client.Ping(ctx) != nil {
		failure.Outage = true
		failure.WholeRegistry = true
	}
	return cmp.Or(ctx.Err(), error(failure))
}

// statusOfFailure returns the status of the *Error in err, or 0 if there is none or if the whole registry fails.
func statusOfFailure(err error) int {
	if failure, ok := errors.AsType[*Error](err); ok && !failure.WholeRegistry {
		return failure.Status
	}
	return 0
}
