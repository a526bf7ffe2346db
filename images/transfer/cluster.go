package transfer

import (
	"context"
	"io"
	"io/fs"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Cluster is the registry that Export reads. Its errors are those of a Destination. *client.Client is a Cluster.
type Cluster interface {
	Repositories(ctx context.Context) ([]string, error)
	Tags(ctx context.Context, repo string) ([]model.Tag, error)
	PullManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
	HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error)
	PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error)
	Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error)
}

// clusterSource makes a Source of a Cluster.
type clusterSource struct{ Cluster }

func (c clusterSource) Images(ctx context.Context, repo string) (all []Image, err error) {
	tags, err := c.Tags(ctx, repo)
	if err == nil && len(tags) == 0 {
		return nil, fs.ErrNotExist
	}
	for _, t := range slices.Backward(tags) {
		all = append(all, Image{Tag: t.Name, Digest: t.Digest, Pushed: t.Pushed})
	}
	return all, classify(err)
}

func (c clusterSource) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	mediaType, body, err := c.PullManifest(ctx, repo, digest.Digest(reference))
	return mediaType, body, classifyPull(err)
}

func (c clusterSource) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	content, size, err := c.PullBlob(ctx, repo, d)
	return content, size, classifyPull(err)
}

func (c clusterSource) CheckBlob(ctx context.Context, repo string, d digest.Digest) error {
	has, err := c.HasBlob(ctx, repo, d)
	if err == nil && !has {
		return fs.ErrNotExist
	}
	if statusOf(err) >= http.StatusInternalServerError { // only the answer to a GET has the reason
		var content io.ReadCloser
		if content, _, err = c.PullBlob(ctx, repo, d); err == nil {
			return content.Close()
		}
	}
	return classifyPull(err)
}

func (c clusterSource) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	all, err := c.Cluster.Referrers(ctx, repo, d)
	return all, classifyPull(err)
}

// classifyPull is judge for pulls. A node that answers with a status of 500 or more may only lack this content.
func classifyPull(err error) error {
	if status := statusOf(err); status == http.StatusNotFound {
		return fs.ErrNotExist
	} else if status >= http.StatusInternalServerError {
		return err
	}
	return classify(err)
}
