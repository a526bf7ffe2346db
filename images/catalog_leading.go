package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxLeadingTags bounds each list that LeadingTags returns.
const maxLeadingTags = 1000

// LeadingTags returns the tags of the image that the manifest d is, or is attached to. It also returns the tags of the
// indexes that list that image, beginning with the newest index. Both lists are empty for an unknown manifest, and end
// after 1,000 tags. LeadingTags fails only if ctx ends or the state can't be read.
func (c *Catalog) LeadingTags(
	ctx context.Context, viewer Viewer, repo oci.Repo, d digest.Digest,
) (model.LeadingTags, error) {
	appendTags := func(names []string, d digest.Digest) ([]string, error) {
		tags, err := c.state.TagsOf(repo, d, maxLeadingTags-len(names))
		for _, tag := range tags {
			if !viewer.HidesTag(repo, tag) {
				names = append(names, string(tag))
			}
		}
		return names, err
	}

	image := imageOf(c.state, repo, d)
	own, err := appendTags(nil, image)
	if err != nil {
		return model.LeadingTags{}, err
	}

	var ofIndexes []string
	var isCutShort bool
	for index, err := range c.state.AllIndexesOf(repo, image) {
		isCutShort = errors.Is(err, fsm.ErrTooManyIndexes) || ctx.Err() != nil
		if isCutShort || len(ofIndexes) == maxLeadingTags {
			break
		}
		if err != nil {
			return model.LeadingTags{}, err
		}

		ofIndexes, err = appendTags(ofIndexes, index.Digest)
		if err != nil {
			return model.LeadingTags{}, err
		}
	}

	tags := model.LeadingTags{Own: own, OfIndexes: ofIndexes}
	tags.IsPartial = isCutShort || max(len(own), len(ofIndexes)) == maxLeadingTags

	// The digest of an untagged image isn't for every viewer.
	if len(own)+len(ofIndexes) > 0 {
		tags.Image = image
	}
	return tags, ctx.Err()
}

// imageOf follows the subjects from a referrer, such as the signature of an SBOM, to the image that they all belong to.
// It stops at a manifest that a tag leads to, that has been deleted, or that it can't read.
func imageOf(state *fsm.State, repo oci.Repo, d digest.Digest) digest.Digest {
	for range inspect.MaxDepth {
		_, subject, err := state.ReferencesOf(repo, d)
		if err != nil || subject == "" {
			break
		}
		if _, err := state.StatManifest(repo, d); err != nil || state.IsTagged(repo, d) {
			break
		}

		d = subject
	}
	return d
}
