package transfer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
)

const (
	dockerListFile = "manifest.json"
	zstdMagic      = "\x28\xb5\x2f\xfd"
	// maxSaved bounds the images of a file, and maxSavedLayers the layers of an image. Docker allows 125 layers.
	maxSaved, maxSavedLayers = 2000, 250
)

// dockerArchive is a file of `docker save` before version 25, or of `podman save`. It has no manifests, so they are
// made here. The configuration keeps its bytes, and so the image keeps its ID.
type dockerArchive struct {
	files
	imageSet
	manifests map[string][]byte
	paths     map[digest.Digest]string // of blobs
	hashed    map[string]digest.Digest // compressed layers, by their path
}

// dockerImage is an entry of manifest.json.
type dockerImage struct {
	Config           string
	RepoTags, Layers []string
}

func openDockerArchive(ctx context.Context, in files, fullNames bool) (Opened, error) {
	var list []dockerImage
	if err := readJSON(in, dockerListFile, &list); err != nil {
		return nil, err
	}
	if len(list) > maxSaved {
		return nil, fmt.Errorf("it has more than %d images", maxSaved)
	}
	s := &dockerArchive{
		files: in, imageSet: imageSet{}, manifests: make(map[string][]byte), paths: make(map[digest.Digest]string),
		hashed: make(map[string]digest.Digest),
	}
	for _, image := range list {
		d, err := s.makeManifest(image)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if len(image.RepoTags) == 0 && len(list) == 1 {
			image.RepoTags = []string{"latest"}
		} else if len(image.RepoTags) == 0 {
			image.RepoTags, err = []string{"unnamed:" + path.Base(image.Config)}, errors.New("save this image by a name")
		}
		for _, name := range image.RepoTags {
			s.add(name, Image{Digest: d, Err: err}, fullNames)
		}
	}
	s.finish()
	return s, nil
}

func (s *dockerArchive) makeManifest(image dockerImage) (digest.Digest, error) {
	data, _, err := readFile(s, image.Config, inspect.MaxConfig)
	if err != nil {
		return "", err
	}
	id := digest.FromBytes(data)
	claimed, unnamed := fsm.ParseDigest("sha256:" + strings.TrimPrefix(
		strings.TrimSuffix(path.Base(image.Config), ".json"), "sha256:"))
	if unnamed == nil && claimed != id {
		return "", wrongBytes(claimed)
	}
	diffIDs, err := inspect.DiffIDs(data)
	if err != nil || len(diffIDs) != len(image.Layers) || len(image.Layers) > maxSavedLayers {
		return "", fmt.Errorf("its configuration %.200s is invalid, or lists other layers", image.Config)
	}
	s.paths[id] = image.Config
	m := v1.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageManifest,
		Config: v1.Descriptor{MediaType: v1.MediaTypeImageConfig, Digest: id, Size: int64(len(data))},
		Layers: make([]v1.Descriptor, len(image.Layers)),
	}
	for i, name := range image.Layers {
		if m.Layers[i], err = s.describeLayer(path.Clean(name), diffIDs[i]); err != nil {
			return "", err
		}
	}
	body, err := json.Marshal(m)
	d := digest.FromBytes(body)
	s.manifests[string(d)] = body
	return d, err
}

// describeLayer returns the descriptor of a layer's file. An uncompressed layer has the digest that the configuration
// lists. Crane and Kaniko write compressed layers.
func (s *dockerArchive) describeLayer(name string, diffID digest.Digest) (layer v1.Descriptor, err error) {
	f, err := s.open(name)
	if err != nil {
		return layer, err
	}
	defer func() { _ = f.Close() }()
	content := bufio.NewReader(f)
	magic, _ := content.Peek(len(zstdMagic))
	layer = v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Size: f.size}
	if strings.HasPrefix(string(magic), gzipMagic) {
		layer.MediaType = v1.MediaTypeImageLayerGzip
	} else if string(magic) == zstdMagic {
		layer.MediaType = v1.MediaTypeImageLayerZstd
	}
	if layer.MediaType == v1.MediaTypeImageLayer {
		layer.Digest, err = fsm.ParseDigest(string(diffID))
	} else if layer.Digest = s.hashed[name]; layer.Digest == "" {
		layer.Digest, err = digest.FromReader(content)
		s.hashed[name] = layer.Digest
	}
	s.paths[layer.Digest] = name
	return layer, err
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
