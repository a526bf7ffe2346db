package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/wait"
)

const (
	pushTries = 10 // a new leader or a restarting node takes seconds
	pushPause = time.Second
)

// HasBlob reports whether a repository has a blob that at least one node can send.
func (c *Client) HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	_, err := c.push(ctx, http.MethodHead, "/v2/"+repo+"/blobs/"+d.String(), pullScope(repo), "", nil)
	if refused, ok := errors.AsType[*Error](err); ok && refused.Status == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// MountBlob adds a blob of another repository to a repository. It reports false if the caller has to push the blob.
func (c *Client) MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error) {
	path := "/v2/" + repo + "/blobs/uploads/?mount=" + d.String() + "&from=" + from
	status, err := c.push(ctx, http.MethodPost, path, pushScope(repo)+" "+pullScope(from), "", nil)
	return status == http.StatusCreated, err
}

// PushBlob pushes the blob that write writes. Each new try calls write again. If write fails, nothing is pushed.
func (c *Client) PushBlob(ctx context.Context, repo string, d digest.Digest, write func(io.Writer) error) error {
	path := "/v2/" + repo + "/blobs/uploads/?digest=" + d.String()
	_, err := c.push(ctx, http.MethodPost, path, pushScope(repo), "application/octet-stream", write)
	return err
}

// PushManifest pushes a manifest by its digest, unless it can already be pulled. A HEAD request wouldn't notice that
// the stored manifest is damaged. If the repository lacks something that the manifest requires, the error is an *Error
// with the status 400.
func (c *Client) PushManifest(ctx context.Context, repo, mediaType string, d digest.Digest, body []byte) error {
	if _, err := c.PullManifest(ctx, repo, d); err == nil {
		return nil
	}
	_, err := c.push(ctx, http.MethodPut, manifestPath(repo, d), pushScope(repo), mediaType, func(w io.Writer) error {
		_, err := w.Write(body)
		return err
	})
	return err
}

// PullManifest returns the bytes of a manifest. If the repository lacks it, the error is an *Error with the status 404.
func (c *Client) PullManifest(ctx context.Context, repo string, d digest.Digest) ([]byte, error) {
	resp, err := c.send(ctx, http.MethodGet, manifestPath(repo, d), pullScope(repo), "", nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	return io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
}

func manifestPath(repo string, d digest.Digest) string {
	return "/v2/" + repo + "/manifests/" + d.String()
}

func pullScope(repo string) string { return "repository:" + repo + ":pull" }
func pushScope(repo string) string { return pullScope(repo) + ",push" }

// push makes a request to the registry's API, and repeats it after a 503 or 408.
func (c *Client) push(
	ctx context.Context, method, path, scope, mediaType string, write func(io.Writer) error,
) (status int, err error) {
	for range pushTries {
		status, err = c.pushOnce(ctx, method, path, scope, mediaType, write)
		if refused, ok := errors.AsType[*Error](err); !ok ||
			refused.Status != http.StatusServiceUnavailable && refused.Status != http.StatusRequestTimeout {
			break
		}
		if err := wait.Sleep(ctx, pushPause); err != nil {
			return 0, err
		}
	}
	return status, err
}

func (c *Client) pushOnce(
	ctx context.Context, method, path, scope, mediaType string, write func(io.Writer) error,
) (status int, err error) {
	var body io.Reader
	if write != nil {
		r, w := io.Pipe()
		defer func() { _ = r.Close() }() // ends write
		go func() { _ = w.CloseWithError(write(w)) }()
		body = r
	}
	resp, err := c.send(ctx, method, path, scope, mediaType, body)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, decode(resp, nil)
}
