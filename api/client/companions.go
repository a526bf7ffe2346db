package client

import (
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// CompanionsRequest names the images that are to be exported.
type CompanionsRequest struct {
	// Repository is the name of the images' repository.
	Repository string `json:"repository"`
	// Digests has up to 100 full digests, separated by spaces.
	Digests string `json:"digests" api:"optional"`
}

func (r CompanionsRequest) repo() string { return r.Repository }

// Companions says what an export of a platform takes along from the indexes that list it.
type Companions struct {
	// Platform is the digest from the request.
	Platform string `json:"platform"`
	// Signed is true if the platform borrows a signature from an index.
	Signed bool `json:"signed,omitempty"`
	// Index is the digest of that index. It is omitted if the index has no tag and the caller may not push.
	Index string `json:"index,omitempty"`
	// Exportable is true if the index has a tag, or if a retention policy has deleted its tag within the undo period.
	Exportable bool `json:"exportable,omitempty"`
	// Partial is true if further indexes have the signatures of other signers.
	Partial bool `json:"partial,omitempty"`
	// Attestation is the digest of the only BuildKit attestation that may be exported without its index.
	Attestation string `json:"attestation,omitempty"`
	// LosesSBOM is true if the platform borrows an SBOM that isn't exported.
	LosesSBOM bool `json:"loses_sbom,omitempty"`
	// Incomplete is true if some indexes or attachments can't be read, so that the platform may borrow more.
	Incomplete bool `json:"incomplete,omitempty"`
}

// ListCompanions says what an export takes along for each of the images that is a platform of a build.
var ListCompanions = Call[CompanionsRequest, []Companions]{
	Path: "/images/companions", Stability: Internal, Right: MayPull, Repo: CompanionsRequest.repo, Read: true,
}

// Companions calls ListCompanions for any number of images.
func (c *Client) Companions(ctx context.Context, repo string, images []digest.Digest) ([]model.Companions, error) {
	var all []model.Companions
	for batch := range slices.Chunk(images, MaxPreviewedImages) {
		var digests []string
		for _, d := range batch {
			digests = append(digests, d.String())
		}

		page, err := ListCompanions.Do(ctx, c, CompanionsRequest{Repository: repo, Digests: strings.Join(digests, " ")})
		if err != nil {
			return nil, err
		}

		for _, found := range page {
			all = append(all, model.Companions{
				Platform:    digest.Digest(found.Platform),
				Signed:      found.Signed,
				Index:       digest.Digest(found.Index),
				Exportable:  found.Exportable,
				Partial:     found.Partial,
				Attestation: digest.Digest(found.Attestation),
				LosesSBOM:   found.LosesSBOM,
				Incomplete:  found.Incomplete,
			})
		}
	}
	return all, nil
}

// LeadingTagsRequest names an image, a platform or an attachment.
type LeadingTagsRequest struct {
	// Repository is the name of the manifest's repository.
	Repository string `json:"repository"`
	// Digest is the full digest of the manifest.
	Digest string `json:"digest"`
}

func (r LeadingTagsRequest) repo() string { return r.Repository }

// LeadingTags lists the tags whose export includes a manifest.
type LeadingTags struct {
	// Image is the digest of the manifest, or of the image that it is attached to. It is omitted if there are no tags.
	Image string `json:"image,omitempty"`
	// Own lists up to 1,000 tags of the image.
	Own []string `json:"own,omitempty"`
	// OfIndexes lists up to 1,000 tags of the indexes that list the image, beginning with the newest index.
	OfIndexes []string `json:"of_indexes,omitempty"`
	// Partial is true if there may be further tags.
	Partial bool `json:"partial,omitempty"`
}

// ListLeadingTags tells an export whether its patterns select a manifest that has got a new attachment.
var ListLeadingTags = Call[LeadingTagsRequest, LeadingTags]{
	Path: "/images/leading-tags", Stability: Internal, Right: MayPull, Repo: LeadingTagsRequest.repo, Read: true,
}

// LeadingTags calls ListLeadingTags.
func (c *Client) LeadingTags(ctx context.Context, repo string, d digest.Digest) (model.LeadingTags, error) {
	tags, err := ListLeadingTags.Do(ctx, c, LeadingTagsRequest{Repository: repo, Digest: d.String()})
	return model.LeadingTags{
		Image:     digest.Digest(tags.Image),
		Own:       tags.Own,
		OfIndexes: tags.OfIndexes,
		IsPartial: tags.Partial,
	}, err
}
