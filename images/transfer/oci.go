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

	"pier/fsm"
	"pier/images/remote"
)

// index is the file index.json of an OCI layout.
type index struct {
	SchemaVersion int          `json:"schemaVersion"`
	MediaType     string       `json:"mediaType,omitempty"`
	Manifests     []indexEntry `json:"manifests"`
}

type indexEntry struct {
	MediaType   string        `json:"mediaType"`
	Digest      digest.Digest `json:"digest"`
	Size        int64         `json:"size"`
	Annotations struct {
		Name      string `json:"org.opencontainers.image.ref.name,omitempty"`
		ImageName string `json:"io.containerd.image.name,omitempty"` // of containerd and Docker
	} `json:"annotations,omitzero"`
}

func (i index) digests() (all []digest.Digest) {
	for _, e := range i.Manifests {
		all = append(all, e.Digest)
	}
	return all
}

func blobPath(dir string, d digest.Digest) string {
	return path.Join(dir, v1.ImageBlobsDir, string(d.Algorithm()), d.Encoded())
}

func openBlob(in files, dir string, d digest.Digest) (io.ReadCloser, int64, error) {
	f, err := in.open(blobPath(dir, d))
	return f.ReadCloser, f.size, err
}

// imageSet has the images of a file by their repository.
type imageSet map[string][]Image

func (n imageSet) Repositories(context.Context) ([]string, error) {
	return slices.Collect(maps.Keys(n)), nil
}

func (n imageSet) Images(_ context.Context, repo string) ([]Image, error) {
	if len(n[repo]) == 0 {
		return nil, fs.ErrNotExist
	}
	return n[repo], nil
}

// add adds an image by a name such as docker.io/library/alpine:3, team/app@DIGEST, or only a tag.
func (n imageSet) add(name string, i Image, fullNames bool) {
	name, _, byDigest := strings.Cut(name, "@")
	repo := name
	switch colon := strings.LastIndex(name, ":"); {
	case colon > strings.LastIndex(name, "/"):
		repo, i.Tag = name[:colon], name[colon+1:]
	case byDigest:
	case strings.Contains(name, "/"):
		i.Tag = "latest"
	default:
		repo, i.Tag = "", name
	}
	repo = repositoryName(repo, fullNames)
	n[repo] = append(n[repo], i)
}

// finish orders the tags. It refuses a tag that has two images, as those of two registries can.
func (n imageSet) finish() {
	for repo, images := range n {
		first := make(map[string]digest.Digest)
		n[repo] = slices.DeleteFunc(images, func(i Image) bool {
			repeated := i.Digest != "" && first[i.Tag] == i.Digest
			first[i.Tag] = cmp.Or(first[i.Tag], i.Digest)
			return repeated
		})
		for at, i := range n[repo] {
			if i.Tag != "" && i.Err == nil && first[i.Tag] != i.Digest {
				n[repo][at].Err = errors.New("another image has this name too; --full-names keeps registries apart")
			}
		}
		sortByVersion(n[repo])
	}
}

// repositoryName returns the name of a client's repository here: without its registry, or with full as a mirror
// names it.
func repositoryName(name string, full bool) string {
	host, rest, ok := strings.Cut(name, "/")
	if !ok || !strings.ContainsAny(host, ".:") && host != "localhost" {
		host, rest = remote.DockerHub, name
	}
	if host == remote.DockerHub {
		if rest = strings.TrimPrefix(rest, "library/"); full && !strings.Contains(rest, "/") {
			rest = "library/" + rest
		}
	}
	if !full || name == "" {
		return rest
	}
	return remote.Name(strings.ToLower(host)).LocalPrefix() + "/" + rest
}

// ociLayout is one OCI image layout, as Skopeo, containerd and `docker save` from version 25 on write it. All its
// repositories share the blobs.
type ociLayout struct {
	files
	imageSet
	types     map[digest.Digest]string
	referrers referrerCache
}

func readLayout(in files) (*ociLayout, index, error) {
	var list index
	err := readJSON(in, v1.ImageIndexFile, &list)
	l := &ociLayout{files: in, imageSet: imageSet{}, types: make(map[digest.Digest]string)}
	for _, e := range list.Manifests {
		l.types[e.Digest] = e.MediaType
	}
	return l, list, err
}

// openLayout reads a layout. Manifests without a name come along as platforms or referrers. The only image of a layout
// needs no name, and gets the tag latest.
func openLayout(in files, fullNames bool) (Opened, error) {
	l, list, err := readLayout(in)
	if err != nil {
		return nil, err
	}
	for _, e := range list.Manifests {
		if name := cmp.Or(e.Annotations.ImageName, e.Annotations.Name); name != "" {
			_, err := fsm.ParseDigest(string(e.Digest))
			l.add(name, Image{Digest: e.Digest, Err: err}, fullNames)
		}
	}
	if len(l.imageSet) == 0 && len(list.Manifests) != 1 {
		return nil, errors.New("its index.json names no image")
	} else if len(l.imageSet) == 0 {
		_, err := fsm.ParseDigest(string(list.Manifests[0].Digest))
		l.add("latest", Image{Digest: list.Manifests[0].Digest, Err: err}, fullNames)
	}
	l.finish()
	return l, nil
}

func (l *ociLayout) Manifest(_ context.Context, _, reference string) (string, []byte, error) {
	d := digest.Digest(reference)
	body, _, err := readFile(l, blobPath("", d), fsm.MaxManifest)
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
