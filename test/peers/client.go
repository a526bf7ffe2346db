package main

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/test/kit/image"
)

// blob is content to push or pull. Its bytes are Body followed by sharedTail, and its descriptor covers both.
type blob struct {
	image.Blob
	sharedTail []byte
}

// newLayers returns n random layers of size bytes each. To save memory, they share all but their first eight bytes.
func newLayers(n, size int) []blob {
	data := image.RandomBytes(size)

	var layers []blob
	for i := range n {
		binary.BigEndian.PutUint64(data, uint64(i))
		head := image.Blob{Descriptor: image.Describe(v1.MediaTypeImageLayer, data), Body: bytes.Clone(data[:8])}
		layers = append(layers, blob{Blob: head, sharedTail: data[8:]})
	}

	return layers
}

func (b blob) reader() io.Reader {
	return io.MultiReader(bytes.NewReader(b.Body), bytes.NewReader(b.sharedTail))
}

func newConfig(author string) blob {
	body := fmt.Appendf(nil, `{"architecture":"amd64","os":"linux","author":%q}`, author)
	return blob{Blob: image.NewBlob(v1.MediaTypeImageConfig, body)}
}

// newManifest returns the manifest of an image with the first blob as its configuration and the others as its layers.
// The note becomes an annotation, so that images with the same blobs can have different digests.
func newManifest(note string, blobs []blob) blob {
	manifest := image.Manifest{Config: blobs[0].Descriptor, Annotations: image.Note(note)}
	for _, layer := range blobs[1:] {
		manifest.Layers = append(manifest.Layers, layer.Descriptor)
	}

	return blob{Blob: manifest.Build()}
}

// repository is a repository on a server.
type repository struct {
	*server
	name string
}

// push uploads a blob in two requests to one node.
func (r repository) push(b blob) error { return r.pushVia(b, "") }

// pushVia sends the second request to the node with this URL, unless it is empty.
func (r repository) pushVia(b blob, node string) error {
	resp, _, err := r.do(http.MethodPost, r.url()+"/v2/"+r.name+"/blobs/uploads/", blob{}, http.StatusAccepted)
	if err != nil {
		return err
	}
	to, err := resp.Location()
	if err != nil {
		return err
	}
	query := to.Query()
	query.Set("digest", b.Digest.String())
	to.RawQuery = query.Encode()
	to.Host = cmp.Or(strings.TrimPrefix(node, "http://"), to.Host)
	b.MediaType = "application/octet-stream"
	_, _, err = r.do(http.MethodPut, to.String(), b, http.StatusCreated)
	return err
}

func (r repository) pushManifest(tag string, m blob) error {
	_, _, err := r.do(http.MethodPut, r.url()+"/v2/"+r.name+"/manifests/"+tag, m, http.StatusCreated)
	return err
}

func (r repository) pull(b blob) error { return r.get("blobs/"+b.Digest.String(), b) }

// pullManifest pulls by a tag or a digest.
func (r repository) pullManifest(reference string, m blob) error {
	return r.get("manifests/"+reference, m)
}

func (r repository) get(path string, want blob) error {
	_, n, err := r.do(http.MethodGet, r.url()+"/v2/"+r.name+"/"+path, blob{}, http.StatusOK)
	if err == nil && n != want.Size {
		err = fmt.Errorf("%s: %s has %d bytes instead of %d", r.server.name, path, n, want.Size)
	}
	return err
}

// pushAndPull pushes and pulls a whole image.
func (r repository) pushAndPull(tag string, layers []blob) error {
	blobs := append([]blob{newConfig(tag)}, layers...)
	m := newManifest("", blobs)
	for _, b := range blobs {
		if err := r.push(b); err != nil {
			return err
		}
	}
	if err := errors.Join(r.pushManifest(tag, m), r.pullManifest(tag, m)); err != nil {
		return err
	}
	for _, b := range blobs {
		if err := r.pull(b); err != nil {
			return err
		}
	}
	return nil
}

// do sends a request, and returns the answer and the length of its body. Another status than the given one is an error.
func (s *server) do(method, url string, body blob, status int) (*http.Response, int64, error) {
	req, err := http.NewRequest(method, url, body.reader())
	if err != nil {
		return nil, 0, err
	}
	req.ContentLength = body.Size
	if body.Size == 0 {
		req.Body = http.NoBody
	}
	req.Header.Set("Content-Type", body.MediaType)
	req.Header.Set("Accept", fsm.TypeOCIManifest)
	if s.credentials != nil {
		req.SetBasicAuth(s.credentials.name, s.credentials.password)
	}
	resp, err := s.http.Do(req)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != status {
		text, _ := io.ReadAll(resp.Body)
		return nil, 0, fmt.Errorf("%s: %s %s: %s: %s", s.name, method, url, resp.Status, text)
	}
	discard := struct{ io.Writer }{io.Discard} // without its ReadFrom, which has a small buffer
	n, err := io.CopyBuffer(discard, resp.Body, make([]byte, min(max(resp.ContentLength, 512), 256<<10)))
	return resp, n, err
}
