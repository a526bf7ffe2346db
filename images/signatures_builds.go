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

// lender is an index that has added to the verdict on a platform.
type lender struct {
	index digest.Digest
	// signers counts the signers that the index has added. It is 0 if the index only has a signature by an unknown key.
	signers int
}

// searchBuilds is like Verify, but also finds the newest indexes that give a platform its verdict. It ignores those
// for which isExcluded, unless it is nil, returns true. It returns inspect.ErrBudget if the search has ended early.
func (s *Signatures) searchBuilds(
	ctx context.Context, caller propose.Caller, platform Reference, isExcluded func(fsm.Parent) bool,
) (*signatureSearch, error) {
	c := s.newCheck(ctx, caller, platform.Repo, nil)
	defer c.endTurn()

	search := &signatureSearch{check: c, manifest: platform.Digest, isExcluded: isExcluded}

	var err error
	search.signers, err = s.signersFor(platform.Repo)
	if err != nil {
		return search, err
	}

	if err := c.awaitTurn(ctx); err != nil {
		return search, err
	}

	search.examine(ctx, platform.Digest)
	search.examineNewestFirst(ctx)
	return search, search.firstErr
}

// LosingSignatures returns the sorted tags that would lose a signer's signature if the given indexes were deleted. It
// leaves out the tags of those indexes, and fails if a signature can't be read now.
func (s *Signatures) LosingSignatures(
	ctx context.Context, caller propose.Caller, repo oci.Repo, deleted []digest.Digest,
) ([]oci.Tag, error) {
	named := make(map[digest.Digest]bool)
	for _, index := range deleted {
		parts, err := s.state.PartsOf(repo, index)
		if err != nil {
			return nil, err
		}

		for _, part := range parts {
			if part.IsNamed && !slices.Contains(deleted, part.Digest) {
				named[part.Digest] = true
			}
		}
	}

	var tags []oci.Tag
	for d := range named {
		loses, err := s.losesSigner(ctx, caller, Reference{Repo: repo, Digest: d}, deleted)
		if err != nil {
			return nil, err
		}
		if !loses {
			continue
		}

		own, err := s.state.TagsOf(repo, d, maxLosingTags)
		if err != nil {
			return nil, err
		}
		tags = append(tags, slices.DeleteFunc(own, inspect.IsAttachmentTag)...)
	}

	slices.Sort(tags)
	return tags, nil
}

func (s *Signatures) losesSigner(
	ctx context.Context, caller propose.Caller, platform Reference, deleted []digest.Digest,
) (bool, error) {
	before, err := s.searchBuilds(ctx, caller, platform, nil)
	if ignoreBudget(err) != nil {
		return false, err
	}

	isDeleted := func(index fsm.Parent) bool { return slices.Contains(deleted, index.Digest) }
	after, err := s.searchBuilds(ctx, caller, platform, isDeleted)
	if ignoreBudget(err) != nil {
		return false, err
	}

	return len(after.verdict.Signers) < len(before.verdict.Signers), nil
}
