package client

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/wait"
)

// Registry requests are retried for long enough to outlast a leader election or a node's restart, which take seconds.
const (
	maxAttempts = 10
	retryDelay  = time.Second
)

// Repositories returns the sorted names of all repositories that the caller may pull from. If a request fails,
// Repositories returns the names that it has read so far along with the error.
func (c *Client) Repositories(ctx context.Context) ([]string, error) {
	var names []string
	var request RepositoriesRequest

	for {
		page, err := ListRepositories.Do(ctx, c, request)
		if err != nil {
			return names, err
		}

		for _, repository := range page.Repositories {
			names = append(names, repository.Name)
		}

		if page.Next == "" {
			return names, nil
		}
		request.After = page.Next
	}
}

// Tags returns all tags of a repository, newest first. If the repository doesn't exist, Tags returns no tags and no
// error. If a request fails, Tags returns the tags that it has read so far along with the error.
func (c *Client) Tags(ctx context.Context, repo string) ([]model.Tag, error) {
	var tags []model.Tag
	request := TagsRequest{Repository: repo}

	for {
		page, err := ListTags.Do(ctx, c, request)
		if StatusOf(err) == http.StatusNotFound {
			return nil, nil
		}
		if err != nil {
			return tags, err
		}

		for _, tag := range page.Tags {
			tags = append(tags, model.Tag{Name: tag.Name, Digest: digest.Digest(tag.Digest), Pushed: tag.Pushed})
		}

		if page.Next == "" {
			return tags, nil
		}
		request.After = page.Next
	}
}

// PullableTags returns the names of a repository's tags, including those that a mirrored repository has only at its
// upstream. confirmed is false if the node warns that the list may be incomplete. An error status is returned as an
// *Error.
func (c *Client) PullableTags(ctx context.Context, repo string) (tags []string, confirmed bool, err error) {
	confirmed = true
	err = c.eachTagPage(ctx, repo, "", func(page tagPage, header http.Header) {
		tags = append(tags, page.Tags...)
		confirmed = confirmed && header.Get("Warning") == ""
	})
	return tags, confirmed, err
}

// UntaggedImages returns the images of a repository that no tag leads to. It fails with model.ErrUntaggedWithheld
// unless the caller may push. An error status is returned as an *Error.
func (c *Client) UntaggedImages(ctx context.Context, repo string) (images []digest.Digest, err error) {
	var unlisted error
	err = c.eachTagPage(ctx, repo, "untagged=true", func(page tagPage, _ http.Header) {
		if page.Withheld {
			unlisted = model.ErrUntaggedWithheld
		}
		images = slices.AppendSeq(images, maps.Keys(page.Manifest))
	})
	return images, cmp.Or(err, unlisted)
}

type tagPage struct {
	Tags     []string
	Manifest map[digest.Digest]struct{}
	Withheld bool
}

func (c *Client) eachTagPage(ctx context.Context, repo, query string, visit func(tagPage, http.Header)) error {
	for more := true; more; {
		resp, err := c.sendWithRetries(ctx, registryRequest{method: http.MethodGet, repo: repo, path: "tags/list?" + query})
		if err != nil {
			return err
		}

		var page tagPage
		if err := decode(resp, &page); err != nil {
			return err
		}
		visit(page, resp.Header)

		link, _, _ := strings.Cut(resp.Header.Get("Link"), ">")
		_, query, more = strings.Cut(link, "?")
	}
	return nil
}

// HasBlob reports whether the repository contains the blob and at least one node can serve it. An error status other
// than 404 is returned as an *Error.
func (c *Client) HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	request := registryRequest{method: http.MethodHead, repo: repo, path: "blobs/" + d.String()}
	return found(c.sendWithRetries(ctx, request))
}

// HasManifest reports whether a manifest can be pulled. It returns false without an error for status 404 and for server
// errors. Any other error status is returned as an *Error.
func (c *Client) HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	// Use GET, because a HEAD request wouldn't detect that the stored manifest is damaged.
	resp, err := c.getManifest(ctx, repo, d, inspecting)
	if StatusOf(err) >= http.StatusInternalServerError {
		return false, nil
	}

	return found(resp, err)
}

// inspecting holds the header for reads that aren't pulls.
var inspecting = http.Header{model.HeaderInspect: {"true"}}

func (c *Client) getManifest(ctx context.Context, repo string, d digest.Digest, h http.Header) (*http.Response, error) {
	return c.sendOnce(ctx, registryRequest{method: http.MethodGet, repo: repo, path: "manifests/" + d.String(), header: h})
}

// found interprets the result of a request as an existence check, in which status 404 means false. It closes the
// response body.
func found(resp *http.Response, err error) (bool, error) {
	if StatusOf(err) == http.StatusNotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return true, decode(resp, nil)
}

// discard drains and closes the response body of a successful request. For a failed request, it returns err.
func discard(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	return decode(resp, nil)
}

// MountBlob links a blob from another repository into repo without uploading it. It returns false and no error if the
// node can't mount the blob, in which case the caller must push the blob. An error status is returned as an *Error.
func (c *Client) MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error) {
	resp, err := c.sendWithRetries(ctx, registryRequest{
		method: http.MethodPost,
		repo:   repo,
		path:   "blobs/uploads/?mount=" + d.String() + "&from=" + from,
		from:   from,
	})
	if err := discard(resp, err); err != nil {
		return false, err
	}
	if resp.StatusCode == http.StatusCreated {
		return true, nil
	}

	// The node started an upload instead of mounting the blob. Cancel the upload; if that fails, it expires by itself.
	_ = discard(c.send(ctx, http.MethodDelete, resp.Header.Get("Location"), pushScope(repo), "", nil))
	return false, nil
}

// PushBlob uploads a blob in a single request, calling open to read the content for each attempt. If the content
// doesn't match the digest, PushBlob returns an *Error with status 400.
func (c *Client) PushBlob(ctx context.Context, repo string, blob model.Blob, open func() (io.ReadCloser, error)) error {
	return discard(c.sendWithRetries(ctx, newBlobRequest(repo, blob, open)))
}

func newBlobRequest(repo string, blob model.Blob, open func() (io.ReadCloser, error)) registryRequest {
	return registryRequest{
		method: http.MethodPost,
		repo:   repo,
		path:   "blobs/uploads/?digest=" + blob.Digest.String(),
		header: http.Header{"Content-Type": {"application/octet-stream"}},
		size:   blob.Size,
		open:   open,
	}
}

// PushManifest uploads a manifest, and tags it if push.Tag is set. If the repository lacks content that the manifest
// references, PushManifest returns an *Error with status 400. If the tag doesn't currently point at push.Replaces, the
// status is 412. If the manifest was stored but the cluster can't apply push.Keep, the status is 409. If it was
// stored without push.Origin, the error is model.ErrOriginIgnored.
func (c *Client) PushManifest(ctx context.Context, repo string, push model.ManifestPush) error {
	resp, err := c.sendWithRetries(ctx, newManifestRequest(repo, push))

	// The precondition also fails if an earlier attempt has already set the tag, which counts as success.
	if StatusOf(err) == http.StatusPreconditionFailed && c.resolvesTo(ctx, repo, "manifests/"+push.Tag, push.Digest) {
		return nil
	}
	if err := discard(resp, err); err != nil {
		return err
	}

	if push.Keep && resp.Header.Get(model.HeaderKeep) == "" {
		return &Error{
			Status: http.StatusConflict,
			Code:   "UNSUPPORTED",
			Message: "the image was stored, but not pinned, so it may expire; give it a tag, or try again with the " +
				"admin permission on the repository",
		}
	}
	if push.Origin.Cause != "" && resp.Header.Get(model.HeaderCause) == "" {
		return model.ErrOriginIgnored
	}
	return nil
}

// newManifestRequest builds the PUT request for a manifest, including the precondition on its tag.
func newManifestRequest(repo string, push model.ManifestPush) registryRequest {
	request := registryRequest{
		method: http.MethodPut,
		repo:   repo,
		header: push.Header(),
		size:   int64(len(push.Body)),
		open: func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(push.Body)), nil
		},
	}

	if push.Tag == "" {
		request.path = "manifests/" + push.Digest.String()
		return request
	}

	request.path = "manifests/" + push.Tag
	if push.Digest.Algorithm() != digest.Canonical {
		// Pushing by tag would give the manifest a SHA-256 digest instead of its original one.
		request.path = "manifests/" + push.Digest.String() + "?tag=" + push.Tag
	}

	if push.Replaces == "" {
		request.header.Set("If-None-Match", "*")
	} else {
		request.header.Set("If-Match", strconv.Quote(push.Replaces.String()))
	}

	return request
}

// resolvesTo reports whether the manifest at path has the digest d. It returns false if the request fails.
func (c *Client) resolvesTo(ctx context.Context, repo, path string, d digest.Digest) bool {
	resp, err := c.sendWithRetries(ctx, registryRequest{method: http.MethodHead, repo: repo, path: path})
	if err := discard(resp, err); err != nil {
		return false
	}

	return resp.Header.Get("Docker-Content-Digest") == d.String()
}

// PullManifest returns a manifest's media type and content. The caller must verify the digest. If the manifest doesn't
// exist, PullManifest returns an *Error with status 404.
func (c *Client) PullManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	return readManifest(c.getManifest(ctx, repo, d, nil))
}

// PullTag is like PullManifest, but returns the manifest that a tag points at.
func (c *Client) PullTag(ctx context.Context, repo, tag string) (string, []byte, error) {
	request := registryRequest{method: http.MethodGet, repo: repo, path: "manifests/" + tag}
	return readManifest(c.sendWithRetries(ctx, request))
}

// ReadManifest is like PullManifest, but doesn't count as a use of the image for retention policies.
func (c *Client) ReadManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	return readManifest(c.getManifest(ctx, repo, d, inspecting))
}

// ResolveTag returns the digest that a tag points at, without counting that as a pull. If the tag doesn't exist,
// ResolveTag returns an *Error with status 404.
func (c *Client) ResolveTag(ctx context.Context, repo, tag string) (digest.Digest, error) {
	// Use GET, because the response to a HEAD request wouldn't say why a policy blocks the image.
	request := registryRequest{method: http.MethodGet, repo: repo, path: "manifests/" + tag, header: inspecting}

	resp, err := c.sendWithRetries(ctx, request)
	if err := discard(resp, err); err != nil {
		return "", err
	}
	return oci.ParseDigest(resp.Header.Get("Docker-Content-Digest"))
}

func readManifest(resp *http.Response, err error) (string, []byte, error) {
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	return resp.Header.Get("Content-Type"), body, err
}

// PullBlob returns a blob's content and its size in bytes. The caller must verify the digest and close the reader. If
// the blob doesn't exist, PullBlob returns an *Error with status 404.
func (c *Client) PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	resp, err := c.sendWithRetries(ctx, registryRequest{method: http.MethodGet, repo: repo, path: "blobs/" + d.String()})
	if err != nil {
		return nil, 0, err
	}
	return resp.Body, resp.ContentLength, nil
}

// Referrers returns the digests of all manifests whose subject is d, such as its signatures. If a request fails,
// Referrers returns the digests that it has read so far along with the error. confirmed is false if the node warns that
// the list may be incomplete. The list has passed an oci.ReferrerFilter.
func (c *Client) Referrers(
	ctx context.Context, repo string, d digest.Digest,
) (referrers []digest.Digest, confirmed bool, err error) {
	var filter oci.ReferrerFilter
	confirmed = true
	var query string

	for {
		path := "referrers/" + d.String() + query
		resp, err := c.sendWithRetries(ctx, registryRequest{method: http.MethodGet, repo: repo, path: path})
		if err != nil {
			return referrers, false, err
		}

		var page struct {
			Manifests []oci.Descriptor
		}
		if err := decode(resp, &page); err != nil {
			return referrers, false, err
		}

		for _, manifest := range page.Manifests {
			if filter.Passes(manifest.ArtifactType) {
				referrers = append(referrers, manifest.Digest)
			}
		}
		confirmed = confirmed && resp.Header.Get("Warning") == ""

		isLastPage := len(page.Manifests) == 0 || resp.Header.Get("Link") == ""
		if isLastPage {
			return referrers, confirmed, nil
		}
		query = "?last=" + page.Manifests[len(page.Manifests)-1].Digest.String()
	}
}

func pullScope(repo string) string { return "repository:" + repo + ":pull" }
func pushScope(repo string) string { return pullScope(repo) + ",push" }

// registryRequest describes a request to the OCI distribution API in a form that can be sent more than once.
type registryRequest struct {
	method string
	repo   string
	// path is relative to /v2/REPOSITORY/, and may include a query.
	path string
	// from is the source repository of a blob mount.
	from   string
	header http.Header
	// size is the length of the body in bytes.
	size int64
	// open returns a new reader for the body. It isn't called if size is 0.
	open func() (io.ReadCloser, error)
}

// scope returns the token scope that the request needs.
func (r registryRequest) scope() string {
	switch {
	case r.method == http.MethodGet || r.method == http.MethodHead:
		return pullScope(r.repo)
	case r.from != "":
		return pushScope(r.repo) + " " + pullScope(r.from)
	default:
		return pushScope(r.repo)
	}
}

// sendWithRetries sends a request, and retries it after status 503 or 408. On success, the caller must close the
// response body.
func (c *Client) sendWithRetries(ctx context.Context, r registryRequest) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		resp, err := c.sendOnce(ctx, r)

		status := StatusOf(err)
		retryable := status == http.StatusServiceUnavailable || status == http.StatusRequestTimeout
		if !retryable || attempt == maxAttempts {
			return resp, err
		}

		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
	}
}

func (c *Client) sendOnce(ctx context.Context, r registryRequest) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, c.baseURL+"/v2/"+r.repo+"/"+r.path, nil)
	if err != nil {
		return nil, err
	}

	maps.Copy(req.Header, r.header)
	req.Header.Set(model.HeaderDirect, "true") // This client follows no redirects.
	if err := c.authorize(req, r.scope()); err != nil {
		return nil, err
	}

	if r.size > 0 {
		req.ContentLength = r.size
		req.GetBody = r.open
		req.Body, err = r.open()
		if err != nil {
			return nil, err
		}
	}

	return c.do(req)
}
