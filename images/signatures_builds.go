package images

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/model"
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
	ctx context.Context, platform Reference, isExcluded func(fsm.Parent) bool,
) (*signatureSearch, error) {
	c := s.newCheck(ctx, propose.Internal("a check of signatures"), platform.Repo, nil)
	search := &signatureSearch{check: c, manifest: platform.Digest, isExcluded: isExcluded}

	var err error
	search.signers, err = s.signersFor(platform.Repo)
	if err != nil {
		return search, err
	}

	search.examine(ctx, platform.Digest)
	search.examineNewestFirst(ctx)
	return search, search.firstErr
}

// SignedBuild returns the index that an export of a platform needs, so that the platform stays signed. It prefers an
// index that may be exported. found is false if the platform borrows no signature. SignedBuild fails if a signature
// can't be read now.
func (s *Signatures) SignedBuild(ctx context.Context, platform Reference) (_ model.SignedBuild, found bool, _ error) {
	parent, err := s.state.NewestParent(platform.Repo, platform.Digest)
	if err != nil || parent == "" {
		return model.SignedBuild{}, false, err
	}

	all, err := s.searchBuilds(ctx, platform, nil)
	if ignoreBudget(err) != nil || len(all.lenders) == 0 {
		return model.SignedBuild{}, false, ignoreBudget(err)
	}

	mayBeDeletedByHand := func(index fsm.Parent) bool {
		return !index.IsTagged && !s.wasDeletedByPolicy(platform.Repo, index.Digest)
	}
	exportable, err := s.searchBuilds(ctx, platform, mayBeDeletedByHand)
	if ignoreBudget(err) != nil {
		return model.SignedBuild{}, false, err
	}

	lenders := exportable.lenders
	if len(lenders) == 0 {
		lenders = all.lenders
	}
	best := slices.MaxFunc(lenders, func(a, b lender) int { return a.signers - b.signers })

	borrowed := 0
	for _, l := range all.lenders {
		borrowed += l.signers
	}

	return model.SignedBuild{
		Platform:   platform.Digest,
		Index:      best.index,
		Exportable: len(exportable.lenders) > 0,
		Partial:    best.signers < borrowed,
	}, true, nil
}

// wasDeletedByPolicy reports whether the trash shows that a retention policy has taken an image's tag.
func (s *Signatures) wasDeletedByPolicy(repo oci.Repo, d digest.Digest) bool {
	short, err := fsm.ParseShortDigest(d.String())
	if err != nil {
		return false
	}

	deleted, err := s.state.TrashedImages(repo, short)
	return err == nil && len(deleted) > 0 && deleted[0].By == fsm.ByPolicy
}

// LosingSignatures returns the sorted tags that would lose a signer's signature if the given indexes were deleted. It
// leaves out the tags of those indexes, and fails if a signature can't be read now.
func (s *Signatures) LosingSignatures(ctx context.Context, repo oci.Repo, deleted []digest.Digest) ([]oci.Tag, error) {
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
		loses, err := s.losesSigner(ctx, Reference{Repo: repo, Digest: d}, deleted)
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

func (s *Signatures) losesSigner(ctx context.Context, platform Reference, deleted []digest.Digest) (bool, error) {
	before, err := s.searchBuilds(ctx, platform, nil)
	if ignoreBudget(err) != nil {
		return false, err
	}

	isDeleted := func(index fsm.Parent) bool { return slices.Contains(deleted, index.Digest) }
	after, err := s.searchBuilds(ctx, platform, isDeleted)
	if ignoreBudget(err) != nil {
		return false, err
	}

	return len(after.verdict.Signers) < len(before.verdict.Signers), nil
}
