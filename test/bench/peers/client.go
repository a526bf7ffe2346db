package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"pier/internal/oci"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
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
	content := io.MultiReader(bytes.NewReader(b.Body), bytes.NewReader(b.sharedTail))
	return ociclient.Sized{Reader: content, Size: b.Size}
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

// push uploads a blob with a POST and a PUT request to the same node. Like Docker, it first asks whether the blob
// exists, and asks again after the upload.
func (r repository) push(b blob) error { return r.upload(b, false) }

// upload implements push. If relayed is true, the content goes to another node than the one that started the upload.
func (r repository) upload(b blob, relayed bool) error {
	// The digest selects the node, so that the nodes of two clusters receive the same blobs.
	node := int(crc32.ChecksumIEEE([]byte(b.Digest)) >> 8)
	client := r.client()
	client.BaseURL = func() string { return r.urlOf(node) }

	path := "/v2/" + r.name + "/blobs/" + b.Digest.String()
	_, response, err := client.Want(http.StatusNotFound, http.MethodHead, path, nil)
	if response != nil && response.StatusCode == http.StatusOK {
		return nil
	}
	if err != nil {
		return err
	}

	location, err := client.StartUpload(r.name)
	if err != nil {
		return err
	}

	if relayed {
		_, location.Host, _ = strings.Cut(r.urlOf(node+1), "://")
	}
	if err := client.FinishUpload(location, b.Digest, b.reader()); err != nil {
		return err
	}

	_, _, err = client.Want(http.StatusOK, http.MethodHead, path, nil)
	return err
}

func (r repository) pushManifest(tag string, m blob) error {
	return r.client().PutManifest(r.name, tag, m.MediaType, m.Body)
}

func (r repository) pull(b blob) error { return r.get("blobs/"+b.Digest.String(), b) }

// pullManifest downloads the manifest m by a reference, which is a tag or a digest.
func (r repository) pullManifest(reference string, m blob) error {
	return r.get("manifests/"+reference, m)
}

// get downloads a blob or manifest, and checks its size but not its content.
func (r repository) get(path string, want blob) error {
	path = "/v2/" + r.name + "/" + path
	response, err := r.client().Open(context.Background(), http.MethodGet, path, nil, "Accept", oci.TypeOCIManifest)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s: GET %s: %s: %s", r.server.name, path, response.Status, text)
	}

	// The wrapper hides io.Discard's ReadFrom method, which would use its own small buffer instead of ours.
	discard := struct{ io.Writer }{io.Discard}
	buffer := make([]byte, min(max(response.ContentLength, 512), 256<<10))
	size, err := io.CopyBuffer(discard, response.Body, buffer)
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

	// Docker and containerd resolve the tag with a HEAD request, and then pull by digest.
	path := "/v2/" + r.name + "/manifests/" + tag
	if _, _, err := r.client().Want(http.StatusOK, http.MethodHead, path, nil, "Accept", oci.TypeOCIManifest); err != nil {
		return err
	}
	return r.pullImage(manifest.Digest.String(), manifest, blobs)
}

// pushImage pushes one blob after another, and then the manifest.
func (r repository) pushImage(tag string, manifest blob, blobs []blob) error {
	return r.pushInParallel(tag, manifest, blobs, 1)
}

// pushInParallel is like pushImage, but runs up to the given number of uploads at once.
func (r repository) pushInParallel(tag string, manifest blob, blobs []blob, uploads int) error {
	var group errgroup.Group
	group.SetLimit(uploads)
	for _, b := range blobs {
		group.Go(func() error { return r.push(b) })
	}
	if err := group.Wait(); err != nil {
		return err
	}

	return r.pushManifest(tag, manifest)
}

func (r repository) pullImage(reference string, manifest blob, blobs []blob) error {
	if err := r.pullManifest(reference, manifest); err != nil {
		return err
	}

	for _, b := range blobs {
		if err := r.pull(b); err != nil {
			return err
		}
	}
	return nil
}

// client returns a client that sends each request to the server's next node.
func (s *server) client() *ociclient.Client {
	return &ociclient.Client{Name: s.name, BaseURL: s.url, HTTP: s.http}
}
