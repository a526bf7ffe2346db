package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
)

const acceptedTypes = oci.TypeOCIIndex + ", " + oci.TypeOCIManifest + ", " + oci.TypeDockerList + ", " +
	oci.TypeDockerManifest + ", */*;q=0.1"

const (
	// blobHeadPause is how long blobs are looked up with GET alone, after GET has succeeded where HEAD failed.
	blobHeadPause = 10 * time.Minute
	// maxMeasuredBlob bounds the bytes that are downloaded to learn a size that the registry doesn't report.
	maxMeasuredBlob = 32 << 30
)

// Manifest describes a manifest in a registry. Nodes send it to each other as JSON.
type Manifest struct {
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"mediaType"`
	Size      int64         `json:"size"`
	Body      []byte        `json:"-"` // nil after a HEAD request

	needsPush bool // whether the response had model.HeaderPushAgain
}

// StatManifest looks up a tag or a digest with a HEAD request, which Docker Hub doesn't count as a pull. It falls back
// to GET if that request fails in any way, or if its headers are incomplete or name another digest. It fails with
// ErrNotFound or an *Error.
func (c *Client) StatManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	return c.statManifest(ctx, repo, ref, false)
}

// ProbeManifest is like StatManifest, for callers to whom a mistaken ErrNotFound does no harm. It believes a HEAD
// request that finds nothing, if such requests have found other manifests at this registry.
func (c *Client) ProbeManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	return c.statManifest(ctx, repo, ref, c.headFinds.Load())
}

// HeadManifest returns the digest of a tag, and never falls back to GET. It fails with ErrNotFound or an *Error.
func (c *Client) HeadManifest(ctx context.Context, repo, tag string) (digest.Digest, error) {
	head := func(ctx context.Context) (Manifest, error) { return c.headManifest(ctx, repo, tag) }
	m, err := c.findManifest(InBackground(ctx), repo, head)
	return m.Digest, err
}

func (c *Client) statManifest(ctx context.Context, repo, ref string, trustsHead bool) (Manifest, error) {
	if c.seesOnlyPublic() {
		return c.statPublicManifest(ctx, repo, ref, trustsHead)
	}
	return c.statDirectly(ctx, repo, ref, trustsHead)
}

func (c *Client) statDirectly(ctx context.Context, repo, ref string, trustsHead bool) (Manifest, error) {
	// Once Docker Hub's limit is used up, HEAD requests can still confirm that cached tags are current.
	limited := c.health.CheckRateLimit(Manifests, repo)
	if limited != nil && c.health.RateLimit().Applies() && c.headWorks.Load() {
		if m, err := c.headManifest(ctx, repo, ref); err == nil {
			return m, nil
		}
		return Manifest{}, cmp.Or(ctx.Err(), limited)
	}

	return c.findManifest(ctx, repo, func(ctx context.Context) (Manifest, error) {
		m, err := c.headManifest(ctx, repo, ref)
		isMissing := trustsHead && statusOf(err) == http.StatusNotFound
		if err == nil || isMissing || isConnectTimeout(ctx, err) {
			return m, err
		}

		// Strangers soon use up their downloads, which must not turn a missing manifest into an outage.
		m, getErr := c.downloadManifest(ctx, repo, ref)
		if c.seesOnlyPublic() && c.isMissing(err) && statusOf(getErr) == http.StatusTooManyRequests {
			return m, err
		}
		return m, getErr
	})
}

// isConnectTimeout reports whether a request timed out before it was even sent, so that another method can't help.
func isConnectTimeout(ctx context.Context, err error) bool {
	return errors.Is(err, errSilence) && traceOf(ctx).unreachable
}

// GetManifest downloads a manifest by tag or by digest, without parsing it. It fails with ErrNotFound or an *Error. A
// manifest that exceeds oci.MaxManifest or doesn't match the requested digest results in an *Error.
func (c *Client) GetManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	return c.findManifest(ctx, repo, func(ctx context.Context) (Manifest, error) {
		return c.downloadManifest(ctx, repo, ref)
	})
}

// findManifest runs a request for a manifest, and records its result in the Health.
func (c *Client) findManifest(
	ctx context.Context, repo string, request func(context.Context) (Manifest, error),
) (Manifest, error) {
	var m Manifest
	err := c.do(ctx, scope{Manifests, repo}, func(ctx context.Context) (err error) {
		m, err = request(ctx)
		return err
	})
	if err != nil {
		return Manifest{}, err
	}

	if m.Body != nil {
		c.health.recordDownload(repo, m)
	}
	return m, nil
}

func (c *Client) requestManifest(ctx context.Context, method, repo, ref string) (*http.Response, error) {
	return c.send(ctx, method, repo, "/manifests/"+ref, http.Header{"Accept": {acceptedTypes}})
}

func (c *Client) headManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	resp, err := c.requestManifest(ctx, http.MethodHead, repo, ref)
	c.headWorks.Store(err == nil || statusOf(err) == http.StatusNotFound || isDenial(statusOf(err)))
	if err != nil {
		return Manifest{}, err
	}
	discard(resp)
	c.headFinds.Store(true)

	m := Manifest{MediaType: mediaTypeOf(resp), Size: resp.ContentLength}
	m.Digest, _ = oci.ParseDigest(resp.Header.Get("Docker-Content-Digest"))
	m.needsPush = resp.Header.Get(model.HeaderPushAgain) != ""

	requested, _ := oci.ParseDigest(ref)
	wrongDigest := requested != "" && requested != m.Digest
	incomplete := m.Digest == "" || m.Size <= 0 || !strings.HasSuffix(m.MediaType, "+json")
	if incomplete || wrongDigest {
		return Manifest{}, invalidContent("the registry's headers don't describe the manifest")
	}
	return m, nil
}

func (c *Client) downloadManifest(ctx context.Context, repo, ref string) (Manifest, error) {
	resp, err := c.requestManifest(ctx, http.MethodGet, repo, ref)
	if err != nil {
		return Manifest{}, err
	}
	defer func() { _ = resp.Body.Close() }()

	// Only reading needs memory. Requests that get no response must not keep other repositories waiting.
	if err := c.manifestReads.Acquire(ctx, 1); err != nil {
		return Manifest{}, err
	}
	defer c.manifestReads.Release(1)

	return readManifest(resp, ref)
}

// readManifest reads the manifest in a response, and verifies it if ref is a digest.
func readManifest(resp *http.Response, ref string) (Manifest, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, oci.MaxManifest+1))
	if err != nil {
		return Manifest{}, err
	}
	if len(body) > oci.MaxManifest {
		return Manifest{}, invalidContent("the manifest is larger than 4 MiB")
	}

	d, err := oci.ParseDigest(ref)
	if err != nil { // The reference is a tag.
		d = digest.FromBytes(body)
	} else if d.Algorithm().FromBytes(body) != d {
		return Manifest{}, invalidContent("the registry sent wrong bytes for the manifest " + ref)
	}

	return Manifest{Digest: d, MediaType: mediaTypeOf(resp), Size: int64(len(body)), Body: body}, nil
}

// StatBlob confirms that a repository has a blob, and returns the blob's size in bytes. It falls back to GET if a HEAD
// request fails in any way, or doesn't tell the size. It fails with ErrNotFound or an *Error.
func (c *Client) StatBlob(ctx context.Context, repo string, d digest.Digest) (int64, error) {
	var size int64
	err := c.do(ctx, scope{Blobs, repo}, func(ctx context.Context) (err error) {
		size, err = c.findBlobSize(ctx, repo, "/blobs/"+d.String())
		return err
	})
	return size, err
}

func (c *Client) findBlobSize(ctx context.Context, repo, path string) (int64, error) {
	if time.Now().Unix() < c.skipBlobHeadUntil.Load() {
		return c.getBlobSize(ctx, repo, path)
	}

	resp, err := c.send(ctx, http.MethodHead, repo, path, http.Header{})
	if isConnectTimeout(ctx, err) {
		return 0, err
	}
	if err == nil {
		discard(resp)
		if resp.ContentLength > 0 {
			return resp.ContentLength, nil
		}
	}

	size, err := c.getBlobSize(ctx, repo, path)
	if err == nil && size > 0 {
		c.skipBlobHeadUntil.Store(time.Now().Add(blobHeadPause).Unix())
	}
	return size, err
}

// getBlobSize learns the size of a blob by requesting its first byte, or all of it if the registry refuses ranges.
func (c *Client) getBlobSize(ctx context.Context, repo, path string) (int64, error) {
	size, err := c.measureBlob(ctx, repo, path, http.Header{"Range": {"bytes=0-0"}})

	status := statusOf(err)
	isConclusive := status == http.StatusNotFound || status == http.StatusTooManyRequests || errors.Is(err, errSilence)
	if err == nil || isConclusive {
		return size, err
	}
	return c.measureBlob(ctx, repo, path, http.Header{})
}

// measureBlob returns the size of a blob according to a GET request. It reads the blob only if no header has the size.
func (c *Client) measureBlob(ctx context.Context, repo, path string, header http.Header) (int64, error) {
	const errNoSize = invalidContent("the registry doesn't report the size of a layer")

	resp, err := c.send(ctx, http.MethodGet, repo, path, header)
	if err != nil {
		return 0, err
	}
	defer discard(resp)

	if resp.StatusCode == http.StatusPartialContent {
		_, total, _ := strings.Cut(resp.Header.Get("Content-Range"), "/")
		size, err := strconv.ParseInt(total, 10, 64)
		if err != nil || size < 0 {
			return 0, errNoSize
		}
		return size, nil
	}

	if resp.ContentLength >= 0 {
		return resp.ContentLength, nil
	}

	size, err := io.Copy(io.Discard, io.LimitReader(resp.Body, maxMeasuredBlob))
	c.health.fetchedBytes.Add(size)
	if size == maxMeasuredBlob {
		return 0, errNoSize
	}
	return size, err
}

// OpenBlob starts to download a blob at a byte offset, even during a backoff. It returns the content and the number of
// bytes that remain, or -1 if that is unknown. The caller must limit, verify and close the content. OpenBlob fails with
// ErrNotFound or an *Error.
func (c *Client) OpenBlob(
	ctx context.Context, repo string, d digest.Digest, offset int64,
) (io.ReadCloser, int64, error) {
	ctx, _ = withTrace(ctx, LongTimeout)

	header := http.Header{}
	if offset > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}

	resp, sendErr := c.send(ctx, http.MethodGet, repo, "/blobs/"+d.String(), header)
	if err := c.classify(ctx, scope{Blobs, repo}, sendErr); err != nil {
		return nil, 0, err
	}
	resp.Body = countingBody{ReadCloser: resp.Body, health: c.health}

	remaining, err := seekResponse(resp, d, offset)
	if err != nil {
		return nil, 0, errors.Join(c.classify(ctx, scope{Blobs, repo}, err), resp.Body.Close())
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
