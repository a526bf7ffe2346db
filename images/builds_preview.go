package images

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
)

// maxLosingTags is how many tags of one platform LosingSignatures returns.
const maxLosingTags = 100

// LostSignatures is the result of Builds.LosingSignatures.
type LostSignatures struct {
	// Tags lists the tags that would lose a signer's signature, in order.
	Tags []oci.Tag
	// Unknown lists the images for which Pier can't tell, because their signatures or their parts can't all be read.
	Unknown []digest.Digest
}

// LosingSignatures finds the tags that would lose a signer's signature if the given indexes were deleted. It leaves out
// the tags of those indexes, and fails only if ctx ends or the state can't be read.
func (b *Builds) LosingSignatures(
	ctx context.Context, caller propose.Caller, repo oci.Repo, deleted []digest.Digest,
) (LostSignatures, error) {
	var lost LostSignatures

	named := make(map[digest.Digest]bool)
	for _, index := range deleted {
		contents, err := b.state.ContentsOf(repo, index)
		if err != nil {
			return LostSignatures{}, err
		}
		if contents.IsTruncated {
			lost.Unknown = append(lost.Unknown, index)
		}

		for _, part := range contents.Parts {
			if part.IsNamed && !slices.Contains(deleted, part.Digest) {
				named[part.Digest] = true
			}
		}
	}

	for d := range named {
		loses, err := b.losesSigner(ctx, caller, Reference{Repo: repo, Digest: d}, deleted)
		if err != nil {
			lost.Unknown = append(lost.Unknown, d)
		}
		if !loses {
			continue
		}

		own, err := b.state.TagsOf(repo, d, maxLosingTags)
		if err != nil {
			return LostSignatures{}, err
		}
		lost.Tags = append(lost.Tags, slices.DeleteFunc(own, inspect.IsAttachmentTag)...)
	}

	slices.Sort(lost.Tags)
	slices.Sort(lost.Unknown)
	return lost, ctx.Err()
}

func (b *Builds) losesSigner(
	ctx context.Context, caller propose.Caller, platform Reference, deleted []digest.Digest,
) (bool, error) {
	before, err := b.signaturesFor(ctx, caller, platform, nil)
	if err != nil {
		return false, err
	}

	isDeleted := func(index fsm.Parent) bool { return slices.Contains(deleted, index.Digest) }
	after, err := b.signaturesFor(ctx, caller, platform, isDeleted)
	if err != nil {
		return false, err
	}

	return countSigners(after) < countSigners(before), nil
}
