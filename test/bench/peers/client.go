package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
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

// repository is a client for one repository on a server.
type repository struct {
	*server
	name string
}

// push uploads a blob with a POST and a PUT request to the same node.
func (r repository) push(b blob) error { return r.pushVia(b, "") }

// pushVia starts an upload at the next node, and sends the blob's content to the node at nodeURL. If nodeURL is empty,
// the content goes to the node that started the upload.
func (r repository) pushVia(b blob, nodeURL string) error {
	resp, _, err := r.do(http.MethodPost, r.url()+"/v2/"+r.name+"/blobs/uploads/", blob{}, http.StatusAccepted)
	if err != nil {
		return err
	}

	location, err := resp.Location()
	if err != nil {
		return err
	}

	query := location.Query()
	query.Set("digest", b.Digest.String())
	location.RawQuery = query.Encode()
	if nodeURL != "" {
		location.Host = strings.TrimPrefix(nodeURL, "http://")
	}

	b.MediaType = "application/octet-stream"
	_, _, err = r.do(http.MethodPut, location.String(), b, http.StatusCreated)
	return err
}

func (r repository) pushManifest(tag string, m blob) error {
	_, _, err := r.do(http.MethodPut, r.url()+"/v2/"+r.name+"/manifests/"+tag, m, http.StatusCreated)
	return err
}

func (r repository) pull(b blob) error { return r.get("blobs/"+b.Digest.String(), b) }

// pullManifest downloads the manifest m by a reference, which is a tag or a digest.
func (r repository) pullManifest(reference string, m blob) error {
	return r.get("manifests/"+reference, m)
}

// get downloads a blob or manifest, and checks its size but not its content.
func (r repository) get(path string, want blob) error {
	_, size, err := r.do(http.MethodGet, r.url()+"/v2/"+r.name+"/"+path, blob{}, http.StatusOK)
	if err != nil {
		return err
	}

	if size != want.Size {
		return fmt.Errorf("%s: %s has %d bytes instead of %d", r.server.name, path, size, want.Size)
	}
	return nil
}

// pushAndPull pushes an image with the given layers, and then pulls all of it.
func (r repository) pushAndPull(tag string, layers []blob) error {
	blobs := append([]blob{newConfig(tag)}, layers...)
	manifest := newManifest("", blobs)

	if err := r.pushImage(tag, manifest, blobs); err != nil {
		return err
	}
	return r.pullImage(tag, manifest, blobs)
}

func (r repository) pushImage(tag string, manifest blob, blobs []blob) error {
	for _, b := range blobs {
		if err := r.push(b); err != nil {
			return err
		}
	}

	return r.pushManifest(tag, manifest)
}

func (r repository) pullImage(tag string, manifest blob, blobs []blob) error {
	if err := r.pullManifest(tag, manifest); err != nil {
		return err
	}

	for _, b := range blobs {
		if err := r.pull(b); err != nil {
			return err
		}
	}
	return nil
}

// do sends a request, discards the response body, and returns the response and the body's size in bytes. It returns an
// error unless the response has the given status.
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
	req.Header.Set("Accept", oci.TypeOCIManifest)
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

	// The wrapper hides io.Discard's ReadFrom method, which would use its own small buffer instead of ours.
	discard := struct{ io.Writer }{io.Discard}
	buffer := make([]byte, min(max(resp.ContentLength, 512), 256<<10))
	size, err := io.CopyBuffer(discard, resp.Body, buffer)
	return resp, size, err
}
