package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/blobsync/store"
	"pier/internal/oci"
	"pier/test/kit/image"
)

const (
	// requestTimeout applies to ordinary requests, which don't wait for the replication of blobs.
	requestTimeout = 10 * time.Second
	// pushTimeout applies to slower requests such as manifest pushes, which wait until all blobs have enough replicas.
	pushTimeout = 35 * time.Second
)

// blob describes pseudo-random content. To save memory, the bytes are regenerated from the seed when they are needed.
type blob struct {
	seed   uint64
	size   int
	digest digest.Digest
}

func newBlob(seed uint64, size int) blob {
	return blob{seed: seed, size: size, digest: digest.FromBytes(content(seed, size))}
}

// content returns size pseudo-random bytes, which are always the same for a given seed.
func content(seed uint64, size int) []byte {
	random := rand.NewPCG(seed, 1)

	data := make([]byte, 0, size+8)
	for len(data) < size {
		data = binary.LittleEndian.AppendUint64(data, random.Uint64())
	}
	return data[:size]
}

// manifestOf returns the manifest of an image with the first blob as its configuration and the others as its layers.
// The note becomes an annotation, so that images with the same blobs can have different digests.
func manifestOf(note string, blobs ...blob) []byte {
	manifest := image.Manifest{Config: blobs[0].describe(v1.MediaTypeImageConfig), Annotations: image.Note(note)}
	for _, layer := range blobs[1:] {
		manifest.Layers = append(manifest.Layers, layer.describe(v1.MediaTypeImageLayer))
	}

	return manifest.Build().Body
}

func (b blob) describe(mediaType string) v1.Descriptor {
	return v1.Descriptor{MediaType: mediaType, Digest: b.digest, Size: int64(b.size)}
}

func (r response) hasStatus(code int) bool { return r.err == nil && r.code == code }

// earlyRejections are substrings of the 503 responses that a node sends before it has proposed any change.
var earlyRejections = []string{
	"too few nodes have replicas",
	"disk of this node is full",
	"has not joined its cluster yet",
	"no node that has this blob",
}

// indeterminate reports whether a failed request may still have taken effect, or may do so later.
func (r response) indeterminate() bool {
	if r.err != nil {
		var netErr *net.OpError
		neverSent := errors.As(r.err, &netErr) && netErr.Op == "dial"
		return !neverSent
	}

	if r.code == http.StatusServiceUnavailable && slices.ContainsFunc(earlyRejections, r.contains) {
		return false
	}

	// An upload error can mean that the node that holds the upload was too slow to respond, and will finish it later.
	return r.code >= 500 || r.contains("BLOB_UPLOAD_")
}

func (r response) contains(text string) bool { return bytes.Contains(r.body, []byte(text)) }

func (r response) String() string {
	switch {
	case r.err != nil:
		return r.err.Error()
	case !utf8.Valid(r.body):
		return fmt.Sprintf("%d with %d bytes", r.code, len(r.body))
	default:
		return fmt.Sprintf("%d %.200s", r.code, bytes.TrimSpace(r.body))
	}
}

// upload sends a blob in a random number of chunks, and calls pick to choose the node for each request. It returns the
// last response, which has the status 201 if the upload succeeded.
func upload(pick func() *node, repo string, b blob) response {
	remaining := content(b.seed, b.size)

	resp := pick().do(requestTimeout, http.MethodPost, "/v2/"+repo+"/blobs/uploads/", nil)
	if !resp.hasStatus(http.StatusAccepted) {
		return resp
	}
	location := resp.header.Get("Location")

	offset := 0
	for len(remaining) > 0 && rand.IntN(3) > 0 {
		size := 1 + rand.IntN(len(remaining))
		contentRange := fmt.Sprintf("%d-%d", offset, offset+size-1)
		resp = pick().do(requestTimeout, http.MethodPatch, location, remaining[:size], "Content-Range", contentRange)
		if !resp.hasStatus(http.StatusAccepted) {
			return resp
		}

		offset += size
		remaining = remaining[size:]
	}

	return pick().do(15*time.Second, http.MethodPut, location+"?digest="+b.digest.String(), remaining)
}

// upload sends all requests of a blob upload to this node.
func (x *node) upload(repo string, b blob) response {
	return upload(func() *node { return x }, repo, b)
}

func (x *node) mountBlob(repo, from string, b blob) response {
	path := "/v2/" + repo + "/blobs/uploads/?mount=" + b.digest.String() + "&from=" + url.QueryEscape(from)
	return x.do(requestTimeout, http.MethodPost, path, nil)
}

func (x *node) putManifest(repo, tag string, body []byte) response {
	return x.do(pushTimeout, http.MethodPut, "/v2/"+repo+"/manifests/"+tag, body, "Content-Type", oci.TypeOCIManifest)
}

func (x *node) getManifest(timeout time.Duration, repo, reference string) response {
	return x.do(timeout, http.MethodGet, "/v2/"+repo+"/manifests/"+reference, nil)
}

func (x *node) getBlob(timeout time.Duration, repo string, d digest.Digest) response {
	return x.do(timeout, http.MethodGet, "/v2/"+repo+"/blobs/"+d.String(), nil)
}

func (x *node) headBlob(timeout time.Duration, repo string, d digest.Digest) response {
	return x.do(timeout, http.MethodHead, "/v2/"+repo+"/blobs/"+d.String(), nil)
}

// delete sends a DELETE request for a path below a repository, such as "manifests/latest".
func (x *node) delete(repo, path string) response {
	return x.do(15*time.Second, http.MethodDelete, "/v2/"+repo+"/"+path, nil)
}

// serves reports whether the request succeeded and its response body has the digest d.
func (r response) serves(d digest.Digest) bool {
	return r.hasStatus(http.StatusOK) && digest.FromBytes(r.body) == d
}

// blobFile returns the path at which the node stores a blob.
func (x *node) blobFile(d digest.Digest) string { return store.Path(x.DataDir, d) }

func (x *node) hasFile(d digest.Digest) bool {
	_, err := os.Stat(x.blobFile(d))
	return err == nil
}

// hasReplica reports whether the node has a blob's file, and hasn't marked the blob as merely cached.
func (x *node) hasReplica(d digest.Digest) bool {
	cacheMarker := filepath.Join(x.DataDir, "cached", d.Algorithm().String()+"-"+d.Encoded())
	_, err := os.Stat(cacheMarker)
	return err != nil && x.hasFile(d)
}
