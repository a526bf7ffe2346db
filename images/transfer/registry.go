package transfer

import (
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"

	"pier/images/mirror"
)

// registry is another registry. It is read as an upstream is, with the same limits and the same guard for addresses.
type registry struct{ *mirror.Reader }

func openRegistry(ctx context.Context, name string, o OpenOptions) (Opened, error) {
	u := mirror.NewUpstream(name)
	if u.Host() == mirror.DockerHub { // its registry has another host
		u = mirror.NewUpstream(u.Name)
	}
	u.User, u.Password, u.CA = o.User, o.Password, o.CA
	r, err := mirror.NewReader(ctx, u, o.Version, o.Dial)
	return registry{r}, err
}

// endIfDown ends the copy if the registry is gone or limits requests.
func endIfDown(err error) error {
	if errors.Is(err, mirror.ErrDown) {
		return fatalError{err}
	}
	return err
}

func (r registry) Images(ctx context.Context, repo string) (all []Image, err error) {
	tags, err := r.Tags(ctx, repo)
	for _, tag := range tags {
		all = append(all, Image{Tag: string(tag)})
	}
	sortByVersion(all)
	return all, endIfDown(err)
}

func (r registry) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	mediaType, body, err := r.Reader.Manifest(ctx, repo, reference)
	return mediaType, body, endIfDown(err)
}

func (r registry) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	content, size, err := r.Reader.Blob(ctx, repo, d)
	return content, size, endIfDown(err)
}

func (r registry) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	all, err := r.Reader.Referrers(ctx, repo, d)
	return all, endIfDown(err)
}

func (r registry) CheckBlob(ctx context.Context, repo string, d digest.Digest) error {
	return endIfDown(r.Reader.CheckBlob(ctx, repo, d))
}
