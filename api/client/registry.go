package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/wait"
)

const (
	registryTries = 10 // a new leader or a restarting node takes seconds
	registryPause = time.Second
)

// Repositories returns the names of all repositories that the caller may pull.
func (c *Client) Repositories(ctx context.Context) (all []string, err error) {
	for request := (ListRequest{}); ; {
		page, err := ListRepositories.Do(ctx, c, request)
		for _, r := range page.Repositories {
			all = append(all, r.Name)
		}
		if request.After = page.Next; page.Next == "" {
			return all, err
		}
	}
}

// Tags returns all tags of a repository, the newest first. A repository that doesn't exist has none.
func (c *Client) Tags(ctx context.Context, repo string) (all []model.Tag, err error) {
	for request := (ListRequest{Repository: repo}); ; {
		page, err := ListTags.Do(ctx, c, request)
		if isNotFound(err) {
			return nil, nil
		}
		for _, t := range page.Tags {
			all = append(all, model.Tag{Name: t.Name, Digest: digest.Digest(t.Digest), Pushed: t.Pushed})
		}
		if request.After = page.Next; page.Next == "" {
			return all, err
		}
	}
}

// HasBlob reports whether a repository has a blob that at least one node can send.
func (c *Client) HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	return found(c.registry(ctx, registryRequest{method: http.MethodHead, repo: repo, path: "blobs/" + d.String()}))
}

// HasManifest reports whether a manifest can be pulled. A HEAD request wouldn't notice that the stored one is damaged.
func (c *Client) HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	has, err := found(c.send(ctx, http.MethodGet, "/v2/"+repo+"/manifests/"+d.String(), pullScope(repo), "", nil))
	if refused, ok := errors.AsType[*Error](err); ok && refused.Status >= http.StatusInternalServerError {
		return false, nil
	}
	return has, err
}

func isNotFound(err error) bool {
	refused, ok := errors.AsType[*Error](err)
	return ok && refused.Status == http.StatusNotFound
}

func found(resp *http.Response, err error) (bool, error) {
	if isNotFound(err) {
		return false, nil
	}
	return err == nil, discard(resp, err)
}

func discard(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	return decode(resp, nil)
}

// MountBlob adds a blob of another repository to a repository. It reports false if the caller has to push the blob.
func (c *Client) MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error) {
	resp, err := c.registry(ctx, registryRequest{
		method: http.MethodPost, repo: repo, path: "blobs/uploads/?mount=" + d.String() + "&from=" + from, from: from,
	})
	if err = discard(resp, err); err != nil || resp.StatusCode == http.StatusCreated {
		return err == nil, err
	}
	// The node has begun an upload instead. If this request fails, the upload expires.
	_ = discard(c.send(ctx, http.MethodDelete, resp.Header.Get("Location"), pushScope(repo), "", nil))
	return false, nil
}

// PushBlob pushes a blob in one request. It calls open for each try. If the bytes don't match the digest, the error is
// an *Error with the status 400.
func (c *Client) PushBlob(ctx context.Context, repo string, b model.Blob, open func() (io.ReadCloser, error)) error {
	return discard(c.registry(ctx, registryRequest{
		method: http.MethodPost, repo: repo, path: "blobs/uploads/?digest=" + b.Digest.String(), size: b.Size, open: open,
		header: http.Header{"Content-Type": {"application/octet-stream"}},
	}))
}

// PushManifest pushes a manifest. If the repository lacks something that it requires, the error is an *Error with the
// status 400. If the tag doesn't have the image m.Replaces, the status is 412.
func (c *Client) PushManifest(ctx context.Context, repo string, m model.ManifestPush) error {
	r := registryRequest{
		method: http.MethodPut, repo: repo, path: "manifests/" + m.Digest.String(), size: int64(len(m.Body)),
		open:   func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.Body)), nil },
		header: http.Header{"Content-Type": {m.MediaType}},
	}
	switch {
	case m.Tag == "":
	case m.Digest.Algorithm() != digest.Canonical: // a push by tag would get another digest
		r.path += "?tag=" + m.Tag
	case m.Replaces == "":
		r.path, r.header["If-None-Match"] = "manifests/"+m.Tag, []string{"*"}
	default:
		r.path, r.header["If-Match"] = "manifests/"+m.Tag, []string{strconv.Quote(m.Replaces.String())}
	}
	if !m.Pushed.IsZero() {
		r.header.Set(model.HeaderPushed, m.Pushed.UTC().Format(time.RFC3339Nano))
	}
	err := discard(c.registry(ctx, r))
	if refused, ok := errors.AsType[*Error](err); ok && refused.Status == http.StatusPreconditionFailed {
		// An earlier try may have set the tag.
		now, failed := c.registry(ctx, registryRequest{method: http.MethodHead, repo: repo, path: r.path})
		if discard(now, failed) == nil && now.Header.Get("Docker-Content-Digest") == m.Digest.String() {
			return nil
		}
	}
	return err
}

// PullManifest returns the media type and the bytes of a manifest. The caller must check the digest.
func (c *Client) PullManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	resp, err := c.send(ctx, http.MethodGet, "/v2/"+repo+"/manifests/"+d.String(), pullScope(repo), "", nil)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	return resp.Header.Get("Content-Type"), body, err
}

// PullBlob opens a blob and returns its size. The caller must check the digest.
func (c *Client) PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	resp, err := c.registry(ctx, registryRequest{method: http.MethodGet, repo: repo, path: "blobs/" + d.String()})
	if err != nil {
		return nil, 0, err
	}
	return resp.Body, resp.ContentLength, nil
}

// Referrers returns the manifests that have the subject d.
func (c *Client) Referrers(ctx context.Context, repo string, d digest.Digest) (all []digest.Digest, err error) {
	for query := ""; ; query = "?last=" + all[len(all)-1].String() {
		var page struct {
			Manifests []struct{ Digest digest.Digest }
		}
		path := "referrers/" + d.String() + query
		resp, err := c.registry(ctx, registryRequest{method: http.MethodGet, repo: repo, path: path})
		if err == nil {
			err = decode(resp, &page)
		}
		for _, m := range page.Manifests {
			all = append(all, m.Digest)
		}
		if err != nil || len(page.Manifests) == 0 || resp.Header.Get("Link") == "" {
			return all, err
		}
	}
}

func pullScope(repo string) string { return "repository:" + repo + ":pull" }
func pushScope(repo string) string { return pullScope(repo) + ",push" }

// registryRequest is a request below /v2/REPOSITORY/.
type registryRequest struct {
	method, repo, path string
	from               string // the source of a mount
	header             http.Header
	size               int64
	open               func() (io.ReadCloser, error) // returns the body; may be nil
}

// registry makes a request, and repeats it after a 503 or 408. The caller closes the answer's body.
func (c *Client) registry(ctx context.Context, r registryRequest) (*http.Response, error) {
	for try := 1; ; try++ {
		resp, err := c.registryOnce(ctx, r)
		if refused, ok := errors.AsType[*Error](err); !ok || try == registryTries ||
			refused.Status != http.StatusServiceUnavailable && refused.Status != http.StatusRequestTimeout {
			return resp, err
		}
		if err := wait.Sleep(ctx, registryPause); err != nil {
			return nil, err
		}
	}
}

func (c *Client) registryOnce(ctx context.Context, r registryRequest) (*http.Response, error) {
	scope := pushScope(r.repo)
	if r.method == http.MethodGet || r.method == http.MethodHead {
		scope = pullScope(r.repo)
	} else if r.from != "" {
		scope += " " + pullScope(r.from)
	}
	req, err := http.NewRequestWithContext(ctx, r.method, c.base+"/v2/"+r.repo+"/"+r.path, nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.header)
	if err = c.authorize(req, scope); err == nil && r.size > 0 {
		req.ContentLength, req.GetBody = r.size, r.open
		req.Body, err = r.open()
	}
	if err != nil {
		return nil, err
	}
	return c.do(req)
}
