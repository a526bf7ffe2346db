package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/blobsync/store"
	"pier/fsm"
	"pier/test/kit/image"
)

// requestTimeout bounds a request that waits for nothing but its node, pushTimeout a manifest, which also waits for copies.
const (
	requestTimeout = 10 * time.Second
	pushTimeout    = 35 * time.Second
)

// blob names content that can be made again from its seed.
type blob struct {
	seed   uint64
	size   int
	digest digest.Digest
}

func newBlob(seed uint64, size int) blob {
	return blob{seed: seed, size: size, digest: digest.FromBytes(content(seed, size))}
}

// content returns the same bytes for the same seed.
func content(seed uint64, size int) []byte {
	out := make([]byte, size+8)
	r := rand.NewPCG(seed, 1)
	for i := 0; i < size; i += 8 {
		v := r.Uint64()
		for j := range 8 {
			out[i+j] = byte(v >> (8 * j))
		}
	}
	return out[:size]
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

func (a response) hasStatus(code int) bool { return a.err == nil && a.code == code }

// indeterminate reports whether a refused request may still have its effect, now or later.
func (a response) indeterminate() bool {
	if a.err != nil {
		var dial *net.OpError
		return !(errors.As(a.err, &dial) && dial.Op == "dial")
	}
	if a.code == http.StatusServiceUnavailable {
		// These are answered before anything is proposed.
		for _, before := range []string{
			"too few nodes have copies", "disk of this node is full", "has not joined its cluster yet",
			"no node that holds this blob",
		} {
			if bytes.Contains(a.body, []byte(before)) {
				return false
			}
		}
	}
	// The node that has an upload may have been silent for too long, and finish it later.
	return a.code >= 500 || bytes.Contains(a.body, []byte("BLOB_UPLOAD_"))
}

func (a response) String() string {
	if a.err != nil {
		return a.err.Error()
	}
	if !utf8.Valid(a.body) {
		return fmt.Sprintf("%d with %d bytes", a.code, len(a.body))
	}
	return fmt.Sprintf("%d %.200s", a.code, bytes.TrimSpace(a.body))
}

// upload sends a blob in chunks, each request to a node that pick returns.
func upload(pick func() *node, repo string, b blob) response {
	data := content(b.seed, b.size)
	a := pick().do(requestTimeout, http.MethodPost, "/v2/"+repo+"/blobs/uploads/", nil)
	if !a.hasStatus(http.StatusAccepted) {
		return a
	}
	location := a.header.Get("Location")
	for at := 0; len(data) > 0 && rand.IntN(3) > 0; {
		n := 1 + rand.IntN(len(data))
		a = pick().do(requestTimeout, http.MethodPatch, location, data[:n], "Content-Range", fmt.Sprintf("%d-%d", at, at+n-1))
		if !a.hasStatus(http.StatusAccepted) {
			return a
		}
		at, data = at+n, data[n:]
	}
	return pick().do(15*time.Second, http.MethodPut, location+"?digest="+b.digest.String(), data)
}

func (x *node) mountBlob(repo, from string, b blob) response {
	return x.do(requestTimeout, http.MethodPost,
		"/v2/"+repo+"/blobs/uploads/?mount="+b.digest.String()+"&from="+url.QueryEscape(from), nil)
}

func (x *node) putManifest(repo, tag string, body []byte) response {
	return x.do(pushTimeout, http.MethodPut, "/v2/"+repo+"/manifests/"+tag, body, "Content-Type", fsm.TypeOCIManifest)
}

func (x *node) getManifest(within time.Duration, repo, reference string) response {
	return x.do(within, http.MethodGet, "/v2/"+repo+"/manifests/"+reference, nil)
}

func (x *node) getBlob(within time.Duration, repo string, d digest.Digest) response {
	return x.do(within, http.MethodGet, "/v2/"+repo+"/blobs/"+d.String(), nil)
}

func (x *node) delete(repo, what string) response {
	return x.do(15*time.Second, http.MethodDelete, "/v2/"+repo+"/"+what, nil)
}

// serves reports whether the answer is the content of the digest.
func (a response) serves(d digest.Digest) bool {
	return a.hasStatus(http.StatusOK) && digest.FromBytes(a.body) == d
}

// blobFile is where the node keeps a blob.
func (x *node) blobFile(d digest.Digest) string { return store.Path(x.DataDir, d) }

func (x *node) hasFile(d digest.Digest) bool {
	_, err := os.Stat(x.blobFile(d))
	return err == nil
}

// hasReplica reports whether the node has a blob's file, and no mark in cached/ says that the blob is only cached.
func (x *node) hasReplica(d digest.Digest) bool {
	_, err := os.Stat(filepath.Join(x.DataDir, "cached", d.Algorithm().String()+"-"+d.Encoded()))
	return err != nil && x.hasFile(d)
}
