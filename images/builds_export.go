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

// Companions returns what an export of a platform takes along from its builds: an index that keeps it signed, or else
// one attestation. Nothing comes from a stored build that may have been deleted by hand. selected lists the images that
// are exported anyway, and seesUntagged says whether the caller may learn the digest of an untagged index.
//
// found is false if the image has neither builds nor attestations. Companions fails if a signature can't be read now.
func (s *Signatures) Companions(
	ctx context.Context, caller propose.Caller, platform Reference, selected []digest.Digest, seesUntagged bool,
) (_ model.Companions, found bool, _ error) {
	inspection := s.inspector.Inspect(ctx, platform.Repo)

	parent, err := s.state.NewestParent(platform.Repo, platform.Digest)
	if err != nil {
		return model.Companions{}, false, err
	}
	if parent == "" {
		return s.companionsWithoutBuilds(inspection, platform)
	}

	companions, err := s.signedBuild(ctx, caller, platform, selected)
	if err != nil {
		return model.Companions{}, false, err
	}
	if companions.Signed && !seesUntagged && !s.state.IsTagged(platform.Repo, companions.Index) {
		companions = model.Companions{Signed: true}
	}

	if companions.Exportable {
		selected = append(slices.Clone(selected), companions.Index)
	}

	companions.Platform = platform.Digest
	companions.Attestation, companions.LosesSBOM = s.loneAttestation(inspection, platform, selected)
	return companions, true, nil
}

// companionsWithoutBuilds handles a platform whose indexes are gone, or have never been here. If it has several
// attestations, it is unknown which of them is that of the release. A single one is the last record of how the
// platform was built, and stays behind only while the trash has its index. Later, nothing says why that was removed.
func (s *Signatures) companionsWithoutBuilds(
	inspection *inspect.Inspection, platform Reference,
) (_ model.Companions, found bool, _ error) {
	var attestations []digest.Digest
	query := fsm.ReferrerQuery{ArtifactType: oci.TypeBuildAttestation}

	err := inspection.Referrers(platform.Digest, query, func(referrer oci.Descriptor) bool {
		attestations = append(attestations, referrer.Digest)
		return len(attestations) < 2
	})
	if ignoreBudget(err) != nil || len(attestations) == 0 {
		return model.Companions{}, false, ignoreBudget(err)
	}

	isDeleted, err := s.state.IsListedInTrash(platform.Repo, attestations[0])
	if err != nil {
		return model.Companions{}, false, err
	}

	if isDeleted || len(attestations) > 1 {
		losesSBOM := slices.ContainsFunc(attestations, inspection.AnnouncesSBOM)
		return model.Companions{Platform: platform.Digest, LosesSBOM: losesSBOM}, true, nil
	}
	return model.Companions{Platform: platform.Digest, Attestation: attestations[0]}, true, nil
}

// signedBuild chooses the index that keeps a platform signed. It prefers the selected indexes, then tagged ones, and
// then those whose tags a retention policy has deleted.
func (s *Signatures) signedBuild(
	ctx context.Context, caller propose.Caller, platform Reference, selected []digest.Digest,
) (model.Companions, error) {
	all, err := s.searchBuilds(ctx, caller, platform, nil)
	if ignoreBudget(err) != nil || len(all.lenders) == 0 {
		return model.Companions{}, ignoreBudget(err)
	}

	borrowed := 0
	for _, l := range all.lenders {
		borrowed += l.signers
	}

	isUnselected := func(index fsm.Parent) bool { return !slices.Contains(selected, index.Digest) }
	isUntagged := func(index fsm.Parent) bool { return !index.IsTagged }
	mayBeDeleted := func(index fsm.Parent) bool { return s.mayBeDeletedByHand(platform.Repo, index) }

	var exportable []lender
	for _, isExcluded := range []func(fsm.Parent) bool{isUnselected, isUntagged, mayBeDeleted} {
		search, err := s.searchBuilds(ctx, caller, platform, isExcluded)
		if ignoreBudget(err) != nil {
			return model.Companions{}, err
		}

		exportable = append(exportable, search.lenders...)
		if len(exportable) > 0 && bestOf(exportable).signers == borrowed {
			break
		}
	}

	best := bestOf(all.lenders)
	if len(exportable) > 0 {
		best = bestOf(exportable)
	}

	return model.Companions{
		Signed:     true,
		Index:      best.index,
		Exportable: len(exportable) > 0,
		Partial:    best.signers < borrowed,
	}, nil
}

// bestOf returns the first of the lenders that add the most signers.
func bestOf(lenders []lender) lender {
	return slices.MaxFunc(lenders, func(a, b lender) int { return a.signers - b.signers })
}

func (s *Signatures) mayBeDeletedByHand(repo oci.Repo, index fsm.Parent) bool {
	if index.IsTagged {
		return false
	}

	byPolicy, _ := s.state.WasUntaggedByPolicy(repo, index.Digest)
	return !byPolicy
}

// loneAttestation chooses the attestation for a platform that is exported without any of its builds. It prefers one
// with an SBOM, and then the newest.
func (s *Signatures) loneAttestation(
	inspection *inspect.Inspection, platform Reference, exported []digest.Digest,
) (attestation digest.Digest, losesSBOM bool) {
	var hasBuild, buildHasSBOM, attestationHasSBOM bool

	for index, err := range inspection.Indexes(platform.Digest) {
		if err != nil {
			break
		}

		if slices.Contains(exported, index.Digest) {
			hasBuild = true
			buildHasSBOM = buildHasSBOM || inspection.HasSBOMFor(index, platform.Digest)
			continue
		}
		if hasBuild || attestationHasSBOM || s.mayBeDeletedByHand(platform.Repo, index) {
			continue
		}

		candidate := inspection.ReferringAttestation(index.Digest, platform.Digest)
		attestationHasSBOM = inspection.AnnouncesSBOM(candidate)
		if attestation == "" || attestationHasSBOM {
			attestation = candidate
		}
	}

	withSBOM, _ := inspection.SBOMBuild(platform.Digest)
	if hasBuild {
		return "", withSBOM != "" && !buildHasSBOM
	}
	return attestation, withSBOM != "" && !attestationHasSBOM
}
