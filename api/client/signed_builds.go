package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// SignedBuildsRequest names the images whose signed indexes are wanted.
type SignedBuildsRequest struct {
	// Repository is the name of the images' repository.
	Repository string `json:"repository"`
	// Digests has up to 100 full digests, separated by spaces.
	Digests string `json:"digests"`
}

func (r SignedBuildsRequest) repo() string { return r.Repository }

// SignedBuild is the index from which a platform borrows a signature.
type SignedBuild struct {
	// Platform is the digest from the request.
	Platform string `json:"platform"`
	// Index is the digest of the index. It is omitted if the index has no tag and the caller may not push.
	Index string `json:"index,omitempty"`
	// Exportable is true if the index has a tag, or if a retention policy has deleted its tag within the undo period.
	Exportable bool `json:"exportable,omitempty"`
	// Partial is true if further indexes have the signatures of other signers.
	Partial bool `json:"partial,omitempty"`
}

// ListSignedBuilds says which of the images owe a signature to an index that lists them, and names that index.
var ListSignedBuilds = Call[SignedBuildsRequest, []SignedBuild]{
	Path:  "/images/signed-builds",
	Right: MayPull,
	Repo:  SignedBuildsRequest.repo,
	Read:  true,
}

// SignedBuilds calls ListSignedBuilds for any number of images. It returns errors.ErrUnsupported if the node is older
// than version 0.6.0.
func (c *Client) SignedBuilds(ctx context.Context, repo string, images []digest.Digest) ([]model.SignedBuild, error) {
	var builds []model.SignedBuild
	for batch := range slices.Chunk(images, MaxPreviewedImages) {
		var digests []string
		for _, d := range batch {
			digests = append(digests, d.String())
		}

		found, err := ListSignedBuilds.Do(ctx, c, SignedBuildsRequest{Repository: repo, Digests: strings.Join(digests, " ")})
		if statusOf(err) == http.StatusNotFound {
			return nil, errors.ErrUnsupported
		}
		if err != nil {
			return nil, err
		}

		for _, build := range found {
			builds = append(builds, model.SignedBuild{
				Platform:   digest.Digest(build.Platform),
				Index:      digest.Digest(build.Index),
				Exportable: build.Exportable,
				Partial:    build.Partial,
			})
		}
	}
	return builds, nil
}
