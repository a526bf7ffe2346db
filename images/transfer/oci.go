package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/remote"
	"pier/internal/oci"
)

// index is the index.json file of an OCI layout. The file can list hundreds of thousands of images, so this type has
// only the fields that a transfer needs.
type index struct {
	Manifests []indexEntry
}

type indexEntry struct {
	MediaType   string        `json:"mediaType"`
	Digest      digest.Digest `json:"digest"`
	Size        int64         `json:"size"`
	Annotations struct {
		Name string `json:"org.opencontainers.image.ref.name,omitempty"`
		// ImageName is the full image reference, which containerd and Docker add.
		ImageName string `json:"io.containerd.image.name,omitempty"`
		// Kind tells images from their signatures in the output of `cosign save`.
		Kind string `json:"kind,omitempty"`
	} `json:"annotations,omitzero"`
}

// image returns the entry as an untagged Image, with Err set if the digest is invalid.
func (e indexEntry) image() Image {
	_, err := oci.ParseDigest(string(e.Digest))
	return Image{Digest: e.Digest, Err: err}
}

func (i index) digests() []digest.Digest {
	var digests []digest.Digest
	for _, entry := range i.Manifests {
		digests = append(digests, entry.Digest)
	}
	return digests
}

func blobPath(dir string, d digest.Digest) string {
	return path.Join(dir, v1.ImageBlobsDir, string(d.Algorithm()), d.Encoded())
}

func openBlob(in files, dir string, d digest.Digest) (io.ReadCloser, int64, error) {
	f, err := in.open(blobPath(dir, d))
	return f.ReadCloser, f.size, err
}

// imageSet maps repository names to their images. It implements the listing methods of a Source.
type imageSet map[string][]Image

func (s imageSet) Repositories(context.Context) ([]string, error) {
	return slices.Collect(maps.Keys(s)), nil
}

func (s imageSet) Images(_ context.Context, repo string) ([]Image, error) {
	if len(s[repo]) == 0 {
		return nil, fs.ErrNotExist
	}
	return s[repo], nil
}

// add adds an image under the repository and the tag of a reference.
func (s imageSet) add(reference string, image Image, fullNames bool) {
	repo, tag := nameInLayout(reference)
	repo = repositoryName(repo, fullNames)

	image.Tag = tag
	s[repo] = append(s[repo], image)
}

// nameInLayout returns the repository and the tag of an image in an archive or a layout. A single word is a tag without
// a repository, as is usual in OCI layouts.
func nameInLayout(reference string) (repo, tag string) {
	ref := oci.SplitReference(reference)

	switch {
	case ref.Tag != "" || ref.Digest != "":
		return ref.Name(), ref.Tag
	case strings.Contains(ref.Name(), "/"):
		return ref.Name(), "latest"
	}
	return "", reference
}

// finish removes duplicates and sorts the tags. If two different images have the same name, as images from two
// registries can, the second one is marked as failed.
func (s imageSet) finish() {
	for repo, images := range s {
		first := make(map[string]digest.Digest) // the first image of each tag
		images = slices.DeleteFunc(images, func(image Image) bool {
			isDuplicate := image.Digest != "" && first[image.Tag] == image.Digest
			first[image.Tag] = cmp.Or(first[image.Tag], image.Digest)
			return isDuplicate
		})

		for i, image := range images {
			conflicts := image.Tag != "" && first[image.Tag] != image.Digest
			if conflicts && image.Err == nil {
				images[i].Err = errors.New("two images have this name; add --full-names to keep their registry hosts")
			}
		}

		sortByVersion(images)
		s[repo] = images
	}
}

// repositoryName converts a repository name from a client's image store to a name in Pier. It drops the registry host,
// unless full is set: then it returns the name that a pull-through cache would use.
func repositoryName(name string, full bool) string {
	ref := oci.SplitReference(name)
	host := remote.CanonicalHost(cmp.Or(ref.Host, remote.DockerHub))

	repo := ref.Path
	if host == remote.DockerHub {
		repo = strings.TrimPrefix(repo, "library/")
	}
	if !full || name == "" {
		return repo
	}

	origin, _ := remote.ParseName(host)
	return origin.LocalPrefix() + "/" + origin.Expand(repo)
}

// ociLayout is a Source that reads one OCI image layout, as written by Skopeo, containerd, and `docker save` since
// Docker 25. All of its repositories share the same blobs.
type ociLayout struct {
	files
	imageSet
	types     map[digest.Digest]string // the media type of each manifest in index.json
	generated map[string][]byte        // by digest, the manifests that have no file among the blobs
	referrers referrerCache
}

// readLayout reads index.json, and returns it with a layout that has no images yet.
func readLayout(in files) (*ociLayout, index, error) {
	var list index
	if err := readListFile(in, v1.ImageIndexFile, list.decode); err != nil {
		return nil, index{}, err
	}

	layout := &ociLayout{
		files:     in,
		imageSet:  imageSet{},
		types:     make(map[digest.Digest]string),
		generated: make(map[string][]byte),
	}
	for _, entry := range list.Manifests {
		layout.types[entry.Digest] = entry.MediaType
	}
	return layout, list, nil
}

// openLayout opens an OCI layout. See layoutLister for how the entries of index.json become images.
func openLayout(ctx context.Context, in files, fullNames bool) (Opened, error) {
	layout, list, err := readLayout(in)
	if err != nil {
		return nil, err
	}

	if len(list.Manifests) == 0 {
		if exists(in, dockerListFile) {
			return openDockerArchive(ctx, in, fullNames) // Docker 25 writes this for images that are saved by ID.
		}
		return nil, errors.New("the layout's index.json lists no images")
	}

	lister := &layoutLister{ociLayout: layout, fullNames: fullNames, reached: make(map[digest.Digest]bool)}
	if err := lister.addEntries(ctx, list.Manifests); err != nil {
		return nil, err
	}

	layout.finish()
	return layout, nil
}

func (l *ociLayout) Manifest(_ context.Context, _, reference string) (string, []byte, error) {
	d := digest.Digest(reference)
	if body, ok := l.generated[reference]; ok {
		return cmp.Or(l.types[d], v1.MediaTypeImageManifest), body, nil
	}

	body, _, err := readFile(l, blobPath("", d), oci.MaxManifest)
	return l.types[d], body, err
}

func (l *ociLayout) Blob(_ context.Context, _ string, d digest.Digest) (io.ReadCloser, int64, error) {
	return openBlob(l, "", d)
}

func (l *ociLayout) Referrers(ctx context.Context, _ string, d digest.Digest) ([]digest.Digest, error) {
	return l.referrers.lookUp(ctx, l, "", d, func() ([]digest.Digest, error) {
		return slices.Sorted(maps.Keys(l.types)), nil
	})
}
