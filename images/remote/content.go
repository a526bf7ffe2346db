package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

const acceptedTypes = fsm.TypeOCIIndex + ", " + fsm.TypeOCIManifest + ", " + fsm.TypeDockerList + ", " +
	fsm.TypeDockerManifest + ", */*;q=0.1"

// Manifest describes a manifest in a registry. Nodes send it to each other as JSON.
type Manifest struct {
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"mediaType"`
	Size      int64         `json:"size"`
	Body      []byte        `json:"-"` // nil after a HEAD request
}

// StatManifest looks up a tag or a digest with a HEAD request, which Docker Hub doesn't count as a pull. It falls back
// to GetManifest if the response's headers are incomplete or name another digest. It fails with ErrNotFound or an
// *Error.
func (c *Client) StatManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	var m Manifest
	err := c.do(ctx, Manifests, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodHead, repo, "/manifests/"+ref, http.Header{"Accept": {acceptedTypes}})
		if err != nil {
			return err
		}

		m.MediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
		m.Digest, _ = fsm.ParseDigest(resp.Header.Get("Docker-Content-Digest"))
		m.Size = resp.ContentLength
		return resp.Body.Close()
	})
	if err != nil {
		return Manifest{}, err
	}

	requested, _ := fsm.ParseDigest(ref)
	wrongDigest := requested != "" && requested != m.Digest
	incomplete := m.Digest == "" || m.Size <= 0 || m.MediaType == ""
	if incomplete || wrongDigest {
		return c.GetManifest(ctx, repo, ref)
	}

	return m, nil
}

// GetManifest downloads a manifest by tag or by digest, without parsing it. It fails with ErrNotFound or an *Error. A
// manifest that exceeds fsm.MaxManifest or doesn't match the requested digest results in an *Error.
func (c *Client) GetManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	var m Manifest
	err := c.fetch(ctx, Manifests, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodGet, repo, "/manifests/"+ref, http.Header{"Accept": {acceptedTypes}})
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()

		m, err = readManifest(resp, ref)
		return err
	})
	if err != nil {
		return Manifest{}, err
	}

	c.health.fetchedBytes.Add(m.Size)
	return m, nil
}

// readManifest reads the manifest in a response, and verifies it if ref is a digest.
func readManifest(resp *http.Response, ref string) (Manifest, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, fsm.MaxManifest+1))
	if err != nil {
		return Manifest{}, err
	}
	if len(body) > fsm.MaxManifest {
		return Manifest{}, invalidContent("the manifest is larger than 4 MiB")
	}

	d, err := fsm.ParseDigest(ref)
	if err != nil { // The reference is a tag.
		d = digest.FromBytes(body)
	} else if d.Algorithm().FromBytes(body) != d {
		return Manifest{}, invalidContent("the registry sent wrong bytes for the manifest " + ref)
	}

	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return Manifest{Digest: d, MediaType: mediaType, Size: int64(len(body)), Body: body}, nil
}

// StatBlob confirms that a repository has a blob, and returns the blob's size in bytes. It fails with ErrNotFound or an
// *Error.
func (c *Client) StatBlob(ctx context.Context, repo string, d digest.Digest) (int64, error) {
	var size int64
	err := c.do(ctx, Blobs, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodHead, repo, "/blobs/"+d.String(), http.Header{})
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()

		if resp.ContentLength < 0 {
			return invalidContent("the registry doesn't report the size of the layer " + d.String())
		}
		size = resp.ContentLength
		return nil
	})
	return size, err
}

// OpenBlob starts to download a blob at a byte offset, even during a backoff. It returns the content and the number of
// bytes that remain, or -1 if that is unknown. The caller must limit, verify and close the content. OpenBlob fails with
// ErrNotFound or an *Error.
func (c *Client) OpenBlob(
	ctx context.Context, repo string, d digest.Digest, offset int64,
) (io.ReadCloser, int64, error) {
	// A header without values isn't sent, but lets isBlobDownload recognize the request.
	header := http.Header{"Range": nil}
	if offset > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}

	resp, sendErr := c.send(ctx, http.MethodGet, repo, "/blobs/"+d.String(), header)
	if err := c.classify(ctx, Blobs, sendErr); err != nil {
		return nil, 0, err
	}
	resp.Body = countingBody{ReadCloser: resp.Body, health: c.health}

	remaining, err := seekResponse(resp, d, offset)
	if err != nil {
		return nil, 0, errors.Join(c.classify(ctx, Blobs, err), resp.Body.Close())
	}
	return resp.Body, remaining, nil
}

// seekResponse makes sure that the response body continues at the given offset of the blob. It returns the number of
// bytes that remain, or -1 if that is unknown.
func seekResponse(resp *http.Response, d digest.Digest, offset int64) (int64, error) {
	if resp.StatusCode == http.StatusOK { // The registry is sending the whole blob.
		_, err := io.CopyN(io.Discard, resp.Body, offset)
		return max(resp.ContentLength-offset, -1), err
	}

	if !strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)) {
		return 0, invalidContent("the registry sent the wrong range of the layer " + d.String())
	}
	return resp.ContentLength, nil
}

// countingBody adds the bytes that are read from it to Health.FetchedBytes.
type countingBody struct {
	io.ReadCloser
	health *Health
}

func (b countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.health.fetchedBytes.Add(int64(n))
	return n, err
}
