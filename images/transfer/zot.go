package transfer

import (
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
)

// zot is a Source that reads the storage directory of the zot registry, in which each repository is an OCI layout.
type zot struct {
	directory
	names     []string
	referrers referrerCache
}

func openZot(dir directory) (Opened, error) {
	isRepository := func(name string) bool {
		return exists(dir, path.Join(name, v1.ImageLayoutFile))
	}
	isInternal := func(name string) bool {
		parent, base := path.Split(name)
		if base == v1.ImageBlobsDir {
			return isRepository(parent)
		}
		return strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "lost+found"
	}

	names, err := dir.findRepositories(".", isRepository, isInternal)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(names, isRepository) {
		return nil, errors.New("the directory is neither an OCI layout nor the storage of distribution or zot")
	}

	return &zot{directory: dir, names: names}, nil
}

func (z *zot) Repositories(context.Context) ([]string, error) { return z.names, nil }

func (z *zot) index(repo string) (list index, err error) {
	err = readListFile(z, path.Join(repo, v1.ImageIndexFile), list.decode)
	return list, err
}

func (z *zot) Images(_ context.Context, repo string) ([]Image, error) {
	list, err := z.index(repo)
	if err != nil {
		return nil, err
	}

	var images []Image
	for _, entry := range list.Manifests {
		image := entry.image()
		image.Tag = entry.Annotations.Name
		if image.Tag != "" {
			images = append(images, image)
		}
	}

	sortByVersion(images)
	return images, nil
}

func (z *zot) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	body, _, err := readFile(z, blobPath(repo, digest.Digest(reference)), oci.MaxManifest)
	return "", body, err
}

func (z *zot) Blob(_ context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	return openBlob(z, repo, d)
}

func (z *zot) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	return z.referrers.lookUp(ctx, z, repo, d, func() ([]digest.Digest, error) {
		list, err := z.index(repo)
		return list.digests(), err
	})
}

func (z *zot) Untagged(_ context.Context, repo string) ([]Image, error) {
	list, err := z.index(repo)
	return imagesOfDigests(list.digests()), err
}
