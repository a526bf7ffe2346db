// Package ociclient is the registry client of the test harness, the chaos test and the benchmarks. Unlike a real
// client, it never retries a request, so its callers see every failure. Start with [Client.Want].
package ociclient

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/opencontainers/go-digest"
)

// Client sends requests to a registry. It is safe for concurrent use if its HTTP client is.
type Client struct {
	// Name stands for the registry in errors.
	Name string
	// BaseURL returns the scheme and the host for the next request.
	BaseURL func() string
	HTTP    *http.Client
	// Credentials is the value of the Authorization header, or empty for anonymous requests.
	Credentials string
}

// Basic returns the value of the Authorization header for HTTP basic authentication.
func Basic(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// Sized is a streamed request body whose size in bytes is known, so that it needs no chunked encoding.
type Sized struct {
	io.Reader
	Size int64
}

// Open sends a request, and returns the response, whose body the caller must close. target is a path or a whole URL,
// and header holds alternating names and values. No status code counts as an error.
func (c *Client) Open(
	ctx context.Context, method, target string, body io.Reader, header ...string,
) (*http.Response, error) {
	if !strings.HasPrefix(target, "http") {
		target = c.BaseURL() + target
	}

	request, err := http.NewRequestWithContext(ctx, method, target, body)
	if err != nil {
		return nil, err
	}

	if sized, ok := body.(Sized); ok {
		request.ContentLength = sized.Size
	}
	if c.Credentials != "" {
		request.Header.Set("Authorization", c.Credentials)
	}
	for i := 0; i+1 < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}

	return c.HTTP.Do(request)
}

// Send is like Open, but also reads the whole body of the response. If that fails, it returns the response with the
// error.
func (c *Client) Send(
	ctx context.Context, method, target string, body io.Reader, header ...string,
) (*http.Response, []byte, error) {
	response, err := c.Open(ctx, method, target, body, header...)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = response.Body.Close() }()

	data, err := io.ReadAll(response.Body)
	return response, data, err
}

// Do is like Send, for a body that is in memory.
func (c *Client) Do(method, target string, body []byte, header ...string) (*http.Response, []byte, error) {
	return c.Send(context.Background(), method, target, bytes.NewReader(body), header...)
}

// Want is like Do, but also returns an error if the response doesn't have the given status. The response and its body
// are returned along with that error.
func (c *Client) Want(
	status int, method, target string, body []byte, header ...string,
) ([]byte, *http.Response, error) {
	return c.want(status, method, target, bytes.NewReader(body), header...)
}

func (c *Client) want(
	status int, method, target string, body io.Reader, header ...string,
) ([]byte, *http.Response, error) {
	response, data, err := c.Send(context.Background(), method, target, body, header...)
	if err != nil {
		return nil, nil, fmt.Errorf("%s %s %s: %w", c.Name, method, target, err)
	}
	if response.StatusCode != status {
		return data, response, fmt.Errorf("%s %s %s: %s, not %d: %s", c.Name, method, target, response.Status, status, data)
	}

	return data, response, nil
}

// PushBlob uploads a blob with one POST and one PUT request. It fails if the registry rejects either of them.
func (c *Client) PushBlob(repo string, d digest.Digest, data []byte) error {
	location, err := c.StartUpload(repo)
	if err != nil {
		return err
	}

	return c.FinishUpload(location, d, bytes.NewReader(data))
}

// StartUpload opens an upload session, and returns its URL. It fails if the registry refuses.
func (c *Client) StartUpload(repo string) (*url.URL, error) {
	_, response, err := c.Want(http.StatusAccepted, http.MethodPost, "/v2/"+repo+"/blobs/uploads/", nil)
	if err != nil {
		return nil, err
	}

	return response.Location()
}

// FinishUpload sends a whole blob to the session at location. It fails if the registry rejects the blob.
func (c *Client) FinishUpload(location *url.URL, d digest.Digest, content io.Reader) error {
	separator := "?"
	if location.RawQuery != "" {
		separator = "&"
	}

	target := location.String() + separator + "digest=" + d.String()
	_, _, err := c.want(http.StatusCreated, http.MethodPut, target, content, "Content-Type", "application/octet-stream")
	return err
}

// PutManifest pushes a manifest under a tag or a digest. It fails if the registry rejects the manifest.
func (c *Client) PutManifest(repo, reference, mediaType string, manifest []byte) error {
	path := "/v2/" + repo + "/manifests/" + reference
	_, _, err := c.Want(http.StatusCreated, http.MethodPut, path, manifest, "Content-Type", mediaType)
	return err
}
