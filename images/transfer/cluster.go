package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Cluster is the registry from which Export reads. *client.Client implements it. As with a Destination, an error should
// have a StatusCode method if the registry responded.
type Cluster interface {
	Repositories(ctx context.Context) ([]string, error)
	Tags(ctx context.Context, repo string) ([]model.Tag, error)
	PullableTags(ctx context.Context, repo string) (tags []string, confirmed bool, err error)
	UntaggedImages(ctx context.Context, repo string) ([]digest.Digest, error)
	PullManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
	HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error)
	PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error)
	Referrers(ctx context.Context, repo string, d digest.Digest) (referrers []digest.Digest, confirmed bool, err error)
	Companions(ctx context.Context, repo string, images []digest.Digest) ([]model.Companions, error)
}

// clusterSource adapts a Cluster to the Source interface.
type clusterSource struct{ Cluster }

// errUnconfirmed accompanies a list of images or referrers that is usable, but may lack attachments.
var errUnconfirmed = errors.New("signatures that aren't stored here may be missing, " +
	"because the upstream or the other nodes couldn't be asked")

// Images lists the stored tags. For a mirrored repository, it adds the attachment tags that aren't cached yet.
func (c clusterSource) Images(ctx context.Context, repo string) ([]Image, error) {
	tags, err := c.Tags(ctx, repo)
	if err != nil {
		return nil, classify(err)
	}

	var images []Image
	stored := make(map[string]bool)
	for _, tag := range slices.Backward(tags) {
		images = append(images, Image{Tag: tag.Name, Digest: tag.Digest, Pushed: tag.Pushed})
		stored[tag.Name] = true
	}

	pullable, confirmed, err := c.PullableTags(ctx, repo)
	if err != nil {
		return nil, classifyPull(err)
	}

	for _, tag := range pullable {
		if image := (Image{Tag: tag, onlyWithSubject: true}); !stored[tag] && image.subject() != "" {
			images = append(images, image)
		}
	}

	switch {
	case len(images) == 0:
		return nil, fs.ErrNotExist
	case !confirmed:
		return images, errUnconfirmed
	}
	return images, nil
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
	if statusOf(err) < http.StatusInternalServerError {
		return classifyPull(err)
	}

	// The response to a HEAD request has no body, so it takes a GET to learn the reason for a server error.
	content, _, err := c.Blob(ctx, repo, d)
	if err != nil {
		return err
	}
	return content.Close()
}

func (c clusterSource) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	all, confirmed, err := c.Cluster.Referrers(ctx, repo, d)
	if err == nil && !confirmed {
		return all, errUnconfirmed
	}
	return all, classifyPull(err)
}

// classifyPull is like classify, for errors from reading content. A server error isn't fatal here, because it may only
// mean that this one blob or manifest is lost. Neither is a lost quorum, because a node still serves what it has.
func classifyPull(err error) error {
	status := statusOf(err)

	switch {
	case status == http.StatusNotFound:
		return fs.ErrNotExist
	case status >= http.StatusInternalServerError || errors.Is(err, model.ErrNoQuorum):
		return err
	}
	return classify(err)
}
