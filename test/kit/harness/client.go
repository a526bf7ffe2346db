package harness

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/test/kit/image"
)

// Image is an image for tests. Its layers are random, so no node has them before a push.
type Image struct {
	Repo, Tag string
	Blobs     map[digest.Digest][]byte
	Manifest  []byte
	Digest    digest.Digest
}

// NewImage returns an image with a unique configuration and one random layer for each size in bytes.
func NewImage(repo, tag string, sizes ...int) Image {
	var layers []image.Blob
	for _, size := range sizes {
		layers = append(layers, image.RandomLayer(size))
	}

	config := image.RandomConfig()
	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layers...)}.Build()

	return Image{
		Repo:     repo,
		Tag:      tag,
		Blobs:    image.ByDigest(append(layers, config)...),
		Manifest: manifest.Body,
		Digest:   manifest.Digest,
	}
}

// AnyBlob returns one of the image's blobs.
func (img Image) AnyBlob() digest.Digest {
	for d := range img.Blobs {
		return d
	}
	return ""
}

// Client sends requests to one node, with or without credentials.
type Client struct {
	name        string
	url         func() string
	http        *http.Client
	credentials string // the Authorization header; empty: none
}

// As returns a client that sends the credentials, for example from Basic, with each request.
func (c *Client) As(credentials string) *Client {
	as := *c
	as.credentials = credentials
	return &as
}

// Over returns a client that sends its requests with h.
func (c *Client) Over(h *http.Client) *Client {
	over := *c
	over.http = h
	return &over
}

// Basic returns the Authorization header for a name and a password.
func Basic(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// Do sends a request to the node, and returns the answer and its body.
func (c *Client) Do(method, path string, body []byte, header ...string) (*http.Response, []byte, error) {
	return c.Send(context.Background(), method, path, bytes.NewReader(body), header...)
}

// Send is like Do, but streams the body, and stops when ctx ends.
func (c *Client) Send(
	ctx context.Context, method, path string, body io.Reader, header ...string,
) (*http.Response, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url()+path, body)
	if err != nil {
		return nil, nil, err
	}
	if c.credentials != "" {
		req.Header.Set("Authorization", c.credentials)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	return resp, data, err
}

// Want sends a request, and returns an error unless the answer has the given status.
func (c *Client) Want(status int, method, path string, body []byte, header ...string) ([]byte, *http.Response, error) {
	resp, data, err := c.Do(method, path, body, header...)
	if err != nil {
		return nil, nil, fmt.Errorf("%s %s %s: %w", c.name, method, path, err)
	}
	if resp.StatusCode != status {
		return data, resp, fmt.Errorf("%s %s %s: %s, not %d: %s", c.name, method, path, resp.Status, status, data)
	}
	return data, resp, nil
}

// Push pushes the image through the node, without retries.
func (c *Client) Push(img Image) error {
	for d, data := range img.Blobs {
		if err := c.PushBlob(img.Repo, d, data); err != nil {
			return err
		}
	}
	_, _, err := c.Want(http.StatusCreated, http.MethodPut, fmt.Sprintf("/v2/%s/manifests/%s", img.Repo, img.Tag),
		img.Manifest, "Content-Type", fsm.TypeOCIManifest)
	return err
}

// PushBlob uploads one blob in two requests.
func (c *Client) PushBlob(repo string, d digest.Digest, data []byte) error {
	_, resp, err := c.Want(http.StatusAccepted, http.MethodPost, "/v2/"+repo+"/blobs/uploads/", nil)
	if err != nil {
		return err
	}
	_, _, err = c.Want(http.StatusCreated, http.MethodPut, resp.Header.Get("Location")+"?digest="+d.String(), data)
	return err
}

// Pull fetches the image by its tag and checks every byte.
func (c *Client) Pull(img Image) error {
	body, resp, err := c.Want(http.StatusOK, http.MethodGet, fmt.Sprintf("/v2/%s/manifests/%s", img.Repo, img.Tag), nil)
	if err != nil {
		return err
	}
	if w := resp.Header.Get("Warning"); w != "" {
		return fmt.Errorf("%s answered the tag with a warning: %s", c.name, w)
	}
	if !bytes.Equal(body, img.Manifest) {
		return fmt.Errorf("%s serves another manifest for %s: %.200s", c.name, img.Tag, body)
	}
	return c.PullDigests(img)
}

// PullDigests pulls the manifest and the blobs by digest only.
func (c *Client) PullDigests(img Image) error {
	body, _, err := c.Want(http.StatusOK, http.MethodGet, fmt.Sprintf("/v2/%s/manifests/%s", img.Repo, img.Digest), nil)
	if err != nil {
		return err
	}
	if !bytes.Equal(body, img.Manifest) {
		return fmt.Errorf("%s serves other bytes under %s", c.name, img.Digest)
	}
	for d, data := range img.Blobs {
		got, _, err := c.Want(http.StatusOK, http.MethodGet, fmt.Sprintf("/v2/%s/blobs/%s", img.Repo, d), nil)
		if err != nil {
			return err
		}
		if !bytes.Equal(got, data) {
			return fmt.Errorf("%s serves other bytes under %s", c.name, d)
		}
	}
	return nil
}

// PushPatiently pushes like docker: it starts again after an error that may be temporary.
func (c *Client) PushPatiently(img Image) error {
	return retry(func() error { return c.Push(img) }, retryableErrors...)
}

// PullPatiently repeats a pull if the node is unreachable or can't confirm the current tag. It doesn't repeat a pull
// after a 404.
func (c *Client) PullPatiently(img Image) error {
	return retry(func() error { return c.Pull(img) }, ": 503 ", "EOF", "reset", "refused", "with a warning")
}

// Patiently repeats do after errors that make clients repeat a push.
func (c *Cluster) Patiently(do func() error) error {
	return retry(do, retryableErrors...)
}

// retryableErrors are parts of the errors that make clients repeat a push. A node closes idle connections when it stops
// or has too many. A request that was about to use one of them fails with one of the last errors.
var retryableErrors = []string{
	": 503 ", ": 408 ", ": 404 ", "EOF", "refused", "reset", "broken pipe", "closed idle connection",
	"use of closed network connection",
}

func retry(do func() error, on ...string) error {
	deadline := time.Now().Add(waitTimeout)
	for {
		err := do()
		if err == nil || time.Now().After(deadline) ||
			!slices.ContainsFunc(on, func(s string) bool { return strings.Contains(err.Error(), s) }) {
			return err
		}
		<-time.After(50 * time.Millisecond)
	}
}

// Trust makes the cluster's own clients trust only the given CA (PEM). Call it before their first request.
func (c *Cluster) Trust(ca []byte) {
	c.T.Helper()
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		c.T.Fatal("the CA has no PEM certificate")
	}
	c.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
}

// Must ends the test when err isn't nil.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Whole waits until every running node has all blobs of the images on its disk. Then it pulls each image from each
// node.
func (c *Cluster) Whole(images ...Image) {
	c.T.Helper()
	c.Eventually("every node holds every blob", func() bool {
		for _, x := range c.Nodes {
			if !x.Running() {
				continue
			}
			for _, img := range images {
				for d := range img.Blobs {
					if !x.Holds(d) {
						return false
					}
				}
			}
		}
		return true
	})
	for _, x := range c.Nodes {
		if !x.Running() {
			continue
		}
		for _, img := range images {
			c.Must(x.PullPatiently(img))
		}
	}
}
