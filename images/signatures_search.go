package images

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/signature"
	"pier/internal/oci"
)

// signatureSearch looks for the signatures of one manifest. Cosign signs only the index of a multi-platform image, so
// the search includes the indexes that list the manifest. It limits neither their number nor that of their signatures,
// because each rebuild of an unchanged image adds to both. Only the budget of the inspection ends it early.
type signatureSearch struct {
	*check
	manifest  digest.Digest
	signers   []fsm.Document
	stopEarly bool
	// isExcluded, unless it is nil, selects the indexes whose signatures don't count.
	isExcluded func(fsm.Parent) bool

	// seeksNotation makes the search look for Notation's signatures too. They never count, so only reports need that.
	seeksNotation bool
	hasNotation   bool

	verdict  Verdict
	borrowed []borrowing
	firstErr error
}

// verify determines which of the signers have signed the manifest d. It continues past unreadable signatures, and
// returns the first error together with the verdict. If stopEarly is set, it returns without an error as soon as it has
// found a signature from every signer.
func (c *check) verify(ctx context.Context, d digest.Digest, signers []fsm.Document, stopEarly bool) (Verdict, error) {
	defer c.endTurn()

	s := &signatureSearch{check: c, manifest: d, signers: signers, stopEarly: stopEarly, seeksNotation: !stopEarly}
	s.examineRemembered(ctx)
	s.examine(ctx, d)
	s.examineIndexes(ctx)

	if s.isDone() {
		return s.verdict, nil
	}

	s.verdict.NotVerified = s.hasNotation && !s.hasCosignSignature()
	return s.verdict, ignoreBudget(s.firstErr)
}

func (s *signatureSearch) isDone() bool {
	return s.stopEarly && len(s.verdict.Signers) == len(s.signers)
}

// hasAllSigners reports whether further indexes can add no signer. Without signers, any signature settles the verdict.
func (s *signatureSearch) hasAllSigners() bool {
	if len(s.signers) == 0 {
		return s.verdict.UnknownKey
	}
	return len(s.verdict.Signers) == len(s.signers)
}

func (s *signatureSearch) hasCosignSignature() bool {
	return len(s.verdict.Signers) > 0 || s.verdict.UnknownKey
}

func (s *signatureSearch) noteError(err error) {
	s.firstErr = cmp.Or(s.firstErr, err)
}

func (s *signatureSearch) keyFor(signer string) signedPlatform {
	return signedPlatform{repo: s.repo, manifest: s.manifest, signer: signer}
}

// examineRemembered examines the indexes on which earlier searches have found the signatures that are still missing.
func (s *signatureSearch) examineRemembered(ctx context.Context) {
	for _, signer := range s.signers {
		index, ok := s.signedIndexes.Get(s.keyFor(signer.Name))
		if !ok || slices.Contains(s.verdict.Signers, signer.Name) {
			continue
		}

		// A signature outlives its index while that is in the trash.
		if info, _ := s.inspection.Stat(index); inspect.IsIndex(info.MediaType) {
			s.examine(ctx, index)
		}
	}
}

// examineIndexes examines the indexes that list the manifest.
func (s *signatureSearch) examineIndexes(ctx context.Context) {
	if s.isDone() {
		return
	}
	if err := s.awaitTurn(ctx); err != nil {
		s.noteError(err)
		return
	}

	// When a fleet pulls an image, only the first few checks have to search.
	s.examineRemembered(ctx)
	s.examineNewestFirst(ctx)
}

// examineNewestFirst examines the indexes that list the manifest, until they can add no signer.
func (s *signatureSearch) examineNewestFirst(ctx context.Context) {
	for index, err := range s.inspection.Indexes(s.manifest) {
		if s.hasAllSigners() {
			return
		}
		if err != nil {
			s.noteError(err)
			return
		}
		if index.HasAttachments && (s.isExcluded == nil || !s.isExcluded(index)) {
			s.examine(ctx, index.Digest)
		}
	}
}

// examine reads the signatures of one subject: the manifest under the signature tag of cosign 2, and the referrers that
// cosign 2 or 3 creates.
func (s *signatureSearch) examine(ctx context.Context, subject digest.Digest) {
	tagged, err := s.state.ResolveTag(s.repo, SignatureTag(subject))
	s.noteError(IgnoreUnknown(err))
	if err == nil {
		s.addSigners(ctx, tagged, subject)
	}

	for _, artifactType := range signature.ArtifactTypes {
		s.noteError(s.examineReferrers(ctx, subject, artifactType))
	}

	if s.seeksNotation && !s.hasNotation && !s.hasCosignSignature() {
		s.noteError(s.examineNotation(subject))
	}
}

// examineNotation notes whether a subject has a signature of Notation.
func (s *signatureSearch) examineNotation(subject digest.Digest) error {
	query := fsm.ReferrerQuery{ArtifactType: signature.NotationType}

	return s.inspection.Referrers(subject, query, func(oci.Descriptor) bool {
		s.hasNotation = true
		return false
	})
}

// examineReferrers reads a subject's referrers of one artifact type, leaving out attestations.
func (s *signatureSearch) examineReferrers(ctx context.Context, subject digest.Digest, artifactType string) error {
	query := fsm.ReferrerQuery{ArtifactType: artifactType}

	for !s.isDone() {
		var page []digest.Digest
		err := s.inspection.Referrers(subject, query, func(referrer oci.Descriptor) bool {
			if !signature.IsAttestation(referrer.Annotations) {
				page = append(page, referrer.Digest)
			}
			return len(page) < MaxSignatures
		})

		for _, manifest := range page {
			s.addSigners(ctx, manifest, subject)
		}
		if err != nil || len(page) < MaxSignatures || s.isDone() {
			return err
		}

		// Even with cached results, a long list takes time.
		if err := s.awaitTurn(ctx); err != nil {
			return err
		}
		query.After = string(page[len(page)-1])
	}
	return nil
}

// addSigners adds the signers that one signature manifest has for a subject to the verdict.
func (s *signatureSearch) addSigners(ctx context.Context, manifest, subject digest.Digest) {
	if s.isDone() {
		return
	}

	names, signed, err := s.signersOf(ctx, manifest, subject, s.signers)
	s.noteError(err)
	s.inspection.Refund()

	for _, name := range names {
		if subject != s.manifest && !slices.Contains(s.verdict.Signers, name) {
			s.signedIndexes.Add(s.keyFor(name), subject)
		}
	}

	before := s.verdict
	s.verdict.add(names, signed)

	added := len(s.verdict.Signers) - len(before.Signers)
	hasChanged := added > 0 || s.verdict.UnknownKey != before.UnknownKey
	if !hasChanged || subject == s.manifest {
		return
	}

	if last := len(s.borrowed) - 1; last >= 0 && s.borrowed[last].build == subject {
		s.borrowed[last].signers += added
		return
	}
	s.borrowed = append(s.borrowed, borrowing{build: subject, signers: added})
}
