package harness

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
)

// Image is a test image together with the repository and tag to push it to.
type Image struct {
	Repo, Tag string
	Blobs     map[digest.Digest][]byte
	Manifest  []byte
	Digest    digest.Digest
	// Platforms holds the manifests that a multi-platform image lists. Blobs includes their blobs.
	Platforms map[digest.Digest][]byte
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

// Padded returns a copy of the image whose manifest ends with the given number of spaces.
func (img Image) Padded(spaces int) Image {
	img.Manifest = fmt.Appendf(nil, "%s%*s", img.Manifest, spaces, "")
	img.Digest = digest.FromBytes(img.Manifest)
	return img
}

// NewMultiPlatformImage returns an index of two images, each of which has one random layer for each size in bytes.
func NewMultiPlatformImage(repo, tag string, sizes ...int) Image {
	img := Image{Repo: repo, Tag: tag, Blobs: map[digest.Digest][]byte{}, Platforms: map[digest.Digest][]byte{}}

	var index image.Index
	for _, architecture := range []string{"amd64", "arm64"} {
		platform := NewImage(repo, "", sizes...)
		maps.Copy(img.Blobs, platform.Blobs)
		img.Platforms[platform.Digest] = platform.Manifest

		entry := image.Describe(oci.TypeOCIManifest, platform.Manifest)
		entry.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
		index.Manifests = append(index.Manifests, entry)
	}

	built := index.Build()
	img.Manifest = built.Body
	img.Digest = built.Digest
	return img
}

// AnyBlob returns the digest of an arbitrary layer or of the configuration. Each call may return a different one.
func (img Image) AnyBlob() digest.Digest {
	for d := range img.Blobs {
		return d
	}
	return ""
}

// Client sends registry requests to one node, and pushes and pulls whole images. It is safe for concurrent use.
type Client struct{ ociclient.Client }

// As returns a copy of the client that sends credentials, such as ociclient.Basic, in the Authorization header.
func (c *Client) As(credentials string) *Client {
	clone := *c
	clone.Credentials = credentials
	return &clone
}

// Over returns a copy of the client that sends its requests with the given HTTP client.
func (c *Client) Over(httpClient *http.Client) *Client {
	clone := *c
	clone.HTTP = httpClient
	return &clone
}

// Push uploads the image's blobs and then its manifest, always in the same order. It returns the error of the first
// request that fails, and doesn't retry.
func (c *Client) Push(img Image) error {
	for _, d := range slices.Sorted(maps.Keys(img.Blobs)) {
		if err := c.PushBlob(img.Repo, d, img.Blobs[d]); err != nil {
			return err
		}
	}

	return c.PushManifests(img)
}

// PushManifests completes the push of an image whose blobs have been uploaded.
func (c *Client) PushManifests(img Image) error {
	if len(img.Platforms) == 0 {
		return c.PutManifest(img.Repo, img.Tag, oci.TypeOCIManifest, img.Manifest)
	}

	for _, d := range slices.Sorted(maps.Keys(img.Platforms)) {
		if err := c.PutManifest(img.Repo, d.String(), oci.TypeOCIManifest, img.Platforms[d]); err != nil {
			return err
		}
	}
	return c.PutManifest(img.Repo, img.Tag, v1.MediaTypeImageIndex, img.Manifest)
}

// Pull fetches the whole image by its tag. It fails if any part is missing or differs from img, or if the node warns
// that the tag may be stale.
func (c *Client) Pull(img Image) error {
	path := fmt.Sprintf("/v2/%s/manifests/%s", img.Repo, img.Tag)
	body, resp, err := c.Want(http.StatusOK, http.MethodGet, path, nil)
	if err != nil {
		return err
	}

	if warning := resp.Header.Get("Warning"); warning != "" {
		return fmt.Errorf("%s served the tag with a warning: %s", c.Name, warning)
	}
	if !bytes.Equal(body, img.Manifest) {
		return fmt.Errorf("%s serves the wrong manifest for tag %s: %.200s", c.Name, img.Tag, body)
	}

	return c.PullDigests(img)
}

// PullDigests fetches the image's manifest and blobs by digest. It fails if any of them is missing or differs from img.
func (c *Client) PullDigests(img Image) error {
	if err := c.pullDigest("/v2/"+img.Repo+"/manifests/", img.Digest, img.Manifest); err != nil {
		return err
	}

	for d, manifest := range img.Platforms {
		if err := c.pullDigest("/v2/"+img.Repo+"/manifests/", d, manifest); err != nil {
			return err
		}
	}

	for d, data := range img.Blobs {
		if err := c.pullDigest("/v2/"+img.Repo+"/blobs/", d, data); err != nil {
			return err
		}
	}

	return nil
}

func (c *Client) pullDigest(pathPrefix string, d digest.Digest, want []byte) error {
	got, _, err := c.Want(http.StatusOK, http.MethodGet, pathPrefix+d.String(), nil)
	if err != nil {
		return err
	}

	if !bytes.Equal(got, want) {
		return fmt.Errorf("%s serves the wrong content for %s", c.Name, d)
	}
	return nil
}

// PushPatiently is like Push, but retries after errors that may be temporary, as Docker does. After a minute it gives
// up and returns the last error.
func (c *Client) PushPatiently(img Image) error {
	return retry(func() error { return c.Push(img) }, retryableErrors...)
}

// PullPatiently is like Pull, but retries for up to a minute while the node is unreachable or can't confirm that the
// tag is current. Other errors, including a 404, are returned at once.
func (c *Client) PullPatiently(img Image) error {
	return retry(func() error { return c.Pull(img) }, ": 503 ", "EOF", "reset", "refused", "with a warning")
}

// Patiently calls do, and retries for up to a minute after the errors that would make a client retry a push. It returns
// the result of the last call.
func (c *Cluster) Patiently(do func() error) error {
	return retry(do, retryableErrors...)
}

// retryableErrors are substrings of the errors after which clients retry a push. The last few occur when a request
// picks an idle connection that the node has just closed, because the node is stopping or has too many connections.
var retryableErrors = []string{
	": 503 ", ": 408 ", ": 404 ", "EOF", "refused", "reset", "broken pipe", "closed idle connection",
	"use of closed network connection",
}

// retry calls do again as long as its error contains one of the retryable substrings, for at most waitTimeout.
func retry(do func() error, retryable ...string) error {
	deadline := time.Now().Add(waitTimeout)
	for {
		err := do()
		if err == nil {
			return nil
		}

		temporary := slices.ContainsFunc(retryable, func(text string) bool { return strings.Contains(err.Error(), text) })
		if !temporary || time.Now().After(deadline) {
			return err
		}

		<-time.After(50 * time.Millisecond)
	}
}

// Trust makes the Client of every node trust only the given PEM-encoded CA. Call it before the first request.
func (c *Cluster) Trust(ca []byte) {
	c.T.Helper()

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		c.T.Fatal("the CA has no PEM certificate")
	}

	c.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
}

// Must fails the test immediately if err isn't nil.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Whole waits until the images are fully replicated to every running node, and then checks that each of those nodes
// serves them.
func (c *Cluster) Whole(images ...Image) {
	c.T.Helper()

	lacksBlobs := func(x *Node) bool { return x.Running() && !x.holdsImages(images) }
	c.Eventually("every node holds every blob", func() bool { return !slices.ContainsFunc(c.Nodes, lacksBlobs) })

	for _, x := range c.Nodes {
		if !x.Running() {
			continue
		}
		for _, img := range images {
			c.Must(x.PullPatiently(img))
		}
	}
}

func (x *Node) holdsImages(images []Image) bool {
	for _, img := range images {
		for d := range img.Blobs {
			if !x.Holds(d) {
				return false
			}
		}
	}
	return true
}
