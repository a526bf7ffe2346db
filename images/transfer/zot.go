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

	"pier/fsm"
)

// zot is the directory of zot. Each repository is an OCI layout in the directory of its name.
type zot struct {
	directory
	names     []string
	referrers referrerCache
}

func openZot(dir directory) (Opened, error) {
	isRepository := func(name string) bool { return exists(dir, path.Join(name, v1.ImageLayoutFile)) }
	names, err := dir.findRepositories(".", isRepository, func(name string) bool {
		parent, base := path.Split(name)
		return strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "lost+found" ||
			base == v1.ImageBlobsDir && isRepository(parent)
	})
	if err == nil && !slices.ContainsFunc(names, isRepository) {
		err = errors.New("it is no directory of distribution or zot, and no OCI layout")
	}
	return &zot{directory: dir, names: names}, err
}

func (z *zot) Repositories(context.Context) ([]string, error) { return z.names, nil }

func (z *zot) index(repo string) (list index, err error) {
	err = readJSON(z, path.Join(repo, v1.ImageIndexFile), &list)
	return list, err
}

func (z *zot) Images(_ context.Context, repo string) (all []Image, err error) {
	list, err := z.index(repo)
	for _, e := range list.Manifests {
		if e.Annotations.Name != "" {
			_, err := fsm.ParseDigest(string(e.Digest))
			all = append(all, Image{Tag: e.Annotations.Name, Digest: e.Digest, Err: err})
		}
	}
	sortByVersion(all)
	return all, err
}

func (z *zot) Manifest(_ context.Context, repo, reference string) (string, []byte, error) {
	body, _, err := readFile(z, blobPath(repo, digest.Digest(reference)), fsm.MaxManifest)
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
