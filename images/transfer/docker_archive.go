package transfer

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/inspect"
	"pier/internal/oci"
)

const (
	dockerListFile = "manifest.json"

	// maxDockerImages bounds the number of images in a `docker save` archive.
	maxDockerImages = 2000
	// maxDockerLayers bounds the number of layers in each of those images. Docker itself allows 125.
	maxDockerLayers = 250
)

// dockerArchive is a Source that reads the output of `podman save`, or of `docker save` before Docker 25. That format
// has no image manifests, so they are generated here. Each configuration keeps its bytes, so the image keeps its ID.
type dockerArchive struct {
	files
	imageSet
	manifests map[string][]byte        // the generated manifests, by digest
	paths     map[digest.Digest]string // the path of each blob in the archive
	hashed    map[string]digest.Digest // the digest of each compressed layer, by path
}

// dockerImage is an entry in manifest.json. Config and Layers are paths in the archive.
type dockerImage struct {
	Config           string
	RepoTags, Layers []string
}

// id returns the image ID that the configuration file is named after, as in HEX.json or sha256:HEX. The result isn't a
// valid digest if the file has another name.
func (i dockerImage) id() digest.Digest {
	hex := strings.TrimSuffix(path.Base(i.Config), ".json")
	return digest.NewDigestFromEncoded(digest.SHA256, strings.TrimPrefix(hex, "sha256:"))
}

// shortID returns the ID as `docker images` shows it. It serves as the tag of an unnamed image.
func (i dockerImage) shortID() string {
	return fmt.Sprintf("%.12s", i.id().Encoded())
}

func readDockerList(in files) ([]dockerImage, error) {
	var list []dockerImage
	if err := readJSON(in, dockerListFile, &list); err != nil {
		return nil, err
	}
	if len(list) > maxDockerImages {
		return nil, fmt.Errorf("the archive has more than %d images", maxDockerImages)
	}
	return list, nil
}

func newDockerArchive(in files) *dockerArchive {
	return &dockerArchive{
		files:     in,
		imageSet:  imageSet{},
		manifests: make(map[string][]byte),
		paths:     make(map[digest.Digest]string),
		hashed:    make(map[string]digest.Digest),
	}
}

func openDockerArchive(ctx context.Context, in files, fullNames bool) (Opened, error) {
	list, err := readDockerList(in)
	if err != nil {
		return nil, err
	}

	s := newDockerArchive(in)
	for _, image := range list {
		d, imageErr := s.makeManifest(image)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		names := image.RepoTags
		switch {
		case len(names) == 0 && len(list) == 1:
			names = []string{"latest"}
		case len(names) == 0:
			names = []string{image.shortID()}
		}

		for _, name := range names {
			s.add(name, Image{Digest: d, Err: imageErr}, fullNames)
		}
	}

	s.finish()
	return s, nil
}

// makeManifest generates the OCI manifest for an image, and returns its digest.
func (s *dockerArchive) makeManifest(image dockerImage) (digest.Digest, error) {
	config, diffIDs, err := s.describeConfig(image)
	if err != nil {
		return "", err
	}

	layers := make([]v1.Descriptor, len(image.Layers))
	for i, name := range image.Layers {
		layers[i], err = s.describeLayer(path.Clean(name), diffIDs[i])
		if err != nil {
			return "", err
		}
	}

	body, err := json.Marshal(v1.Manifest{
		SchemaVersion: 2,
		MediaType:     v1.MediaTypeImageManifest,
		Config:        config,
		Layers:        layers,
	})
	if err != nil {
		return "", err
	}

	d := digest.FromBytes(body)
	s.manifests[string(d)] = body
	return d, nil
}

// describeConfig returns the descriptor of an image's configuration, and the uncompressed digest of each layer.
func (s *dockerArchive) describeConfig(image dockerImage) (v1.Descriptor, []digest.Digest, error) {
	data, _, err := readFile(s, image.Config, inspect.MaxConfig)
	if err != nil {
		return v1.Descriptor{}, nil, err
	}
	id := digest.FromBytes(data)

	// The file is usually named after its digest, which lets us detect damage.
	if claimed, err := oci.ParseDigest(string(image.id())); err == nil && claimed != id {
		return v1.Descriptor{}, nil, wrongBytes(claimed)
	}

	diffIDs, err := inspect.DiffIDs(data)
	if err != nil || len(diffIDs) != len(image.Layers) || len(image.Layers) > maxDockerLayers {
		return v1.Descriptor{}, nil, fmt.Errorf(
			"the image configuration %.200s is invalid, or doesn't match the image's layers", image.Config)
	}

	s.paths[id] = image.Config
	return v1.Descriptor{MediaType: v1.MediaTypeImageConfig, Digest: id, Size: int64(len(data))}, diffIDs, nil
}

// describeLayer returns the descriptor of a layer file. The digest of an uncompressed layer is its diffID. Compressed
// layers, which Crane and Kaniko write, have to be hashed.
func (s *dockerArchive) describeLayer(name string, diffID digest.Digest) (v1.Descriptor, error) {
	f, err := s.open(name)
	if err != nil {
		return v1.Descriptor{}, err
	}
	defer func() { _ = f.Close() }()

	content := bufio.NewReader(f)
	layer := v1.Descriptor{MediaType: detectLayerType(content), Size: f.size}

	switch {
	case layer.MediaType == v1.MediaTypeImageLayer:
		layer.Digest, err = oci.ParseDigest(string(diffID))
	case s.hashed[name] != "":
		layer.Digest = s.hashed[name]
	default:
		layer.Digest, err = digest.FromReader(content)
		s.hashed[name] = layer.Digest
	}
	if err != nil {
		return v1.Descriptor{}, err
	}

	s.paths[layer.Digest] = name
	return layer, nil
}

// detectLayerType derives a layer's media type from its first bytes, without consuming them.
func detectLayerType(content *bufio.Reader) string {
	magic, _ := content.Peek(len(zstdMagic))

	switch {
	case strings.HasPrefix(string(magic), gzipMagic):
		return v1.MediaTypeImageLayerGzip
	case string(magic) == zstdMagic:
		return v1.MediaTypeImageLayerZstd
	}
	return v1.MediaTypeImageLayer
}

func (s *dockerArchive) Manifest(_ context.Context, _, reference string) (string, []byte, error) {
	if s.manifests[reference] == nil {
		return "", nil, fs.ErrNotExist
	}
	return v1.MediaTypeImageManifest, s.manifests[reference], nil
}

func (s *dockerArchive) Blob(_ context.Context, _ string, d digest.Digest) (io.ReadCloser, int64, error) {
	f, err := s.open(s.paths[d])
	return f.ReadCloser, f.size, err
}

func (s *dockerArchive) Referrers(context.Context, string, digest.Digest) ([]digest.Digest, error) {
	return nil, nil
}
