package images

import (
	"cmp"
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
// found is false if the image has neither builds nor attestations. If some of those can't be read, the result has what
// is known, and is marked as incomplete. Companions fails only if ctx ends or the state can't be read.
func (b *Builds) Companions(
	ctx context.Context, caller propose.Caller, platform Reference, selected []digest.Digest, seesUntagged bool,
) (_ model.Companions, found bool, _ error) {
	parent, err := b.state.NewestParent(platform.Repo, platform.Digest)
	if err != nil {
		return model.Companions{}, false, err
	}
	if parent == "" {
		return b.companionsWithoutBuilds(ctx, platform)
	}

	companions, signatureErr := b.signedBuild(ctx, caller, platform, selected)
	if companions.Signed && !seesUntagged && !b.state.IsTagged(platform.Repo, companions.Index) {
		companions = model.Companions{Signed: true}
	}

	if companions.Exportable {
		selected = append(slices.Clone(selected), companions.Index)
	}

	var sbomErr error
	companions.Attestation, companions.LosesSBOM, sbomErr = b.loneAttestation(ctx, platform, selected)

	companions.Platform = platform.Digest
	companions.Incomplete = signatureErr != nil || sbomErr != nil
	return companions, true, ctx.Err()
}

// companionsWithoutBuilds handles a platform whose indexes are gone, or have never been here. If it has several
// attestations, it is unknown which of them is that of the release. A single one is the last record of how the
// platform was built, and stays behind only while the trash has its index. Later, nothing says why that was removed.
func (b *Builds) companionsWithoutBuilds(
	ctx context.Context, platform Reference,
) (_ model.Companions, found bool, _ error) {
	inspection := b.inspector.Inspect(ctx, platform.Repo)
	companions := model.Companions{Platform: platform.Digest}

	var attestations []digest.Digest
	query := fsm.ReferrerQuery{ArtifactType: oci.TypeBuildAttestation}

	err := inspection.Referrers(platform.Digest, query, func(referrer oci.Descriptor) bool {
		attestations = append(attestations, referrer.Digest)
		return len(attestations) < 2
	})
	companions.Incomplete = err != nil
	if len(attestations) == 0 {
		return companions, companions.Incomplete, ctx.Err()
	}

	isDeleted, err := b.state.HasDeletedParent(platform.Repo, attestations[0])
	if err != nil {
		return model.Companions{}, false, err
	}
	if !isDeleted && len(attestations) == 1 {
		companions.Attestation = attestations[0]
		return companions, true, nil
	}

	for _, attestation := range attestations {
		hasSBOM, err := inspection.AnnouncesSBOM(attestation)
		companions.LosesSBOM = companions.LosesSBOM || hasSBOM
		companions.Incomplete = companions.Incomplete || err != nil
	}
	return companions, true, nil
}

// signedBuild chooses the index that keeps a platform signed. It prefers the selected indexes, then tagged ones, and
// then those whose tags a retention policy has deleted. After an error, it returns the best choice among the signatures
// that it could read, together with that error.
func (b *Builds) signedBuild(
	ctx context.Context, caller propose.Caller, platform Reference, selected []digest.Digest,
) (model.Companions, error) {
	all, firstErr := b.signaturesFor(ctx, caller, platform, nil)
	if len(all) == 0 {
		return model.Companions{}, firstErr
	}

	isUnselected := func(index fsm.Parent) bool { return !slices.Contains(selected, index.Digest) }
	isUntagged := func(index fsm.Parent) bool { return !index.IsTagged }
	mayBeDeleted := func(index fsm.Parent) bool { return b.mayBeDeletedByHand(platform.Repo, index) }

	var exportable []borrowing
	for _, isExcluded := range []func(fsm.Parent) bool{isUnselected, isUntagged, mayBeDeleted} {
		found, err := b.signaturesFor(ctx, caller, platform, isExcluded)
		firstErr = cmp.Or(firstErr, err)

		exportable = append(exportable, found...)
		if len(exportable) > 0 && bestOf(exportable).signers == countSigners(all) {
			break
		}
	}

	best := bestOf(all)
	if len(exportable) > 0 {
		best = bestOf(exportable)
	}

	return model.Companions{
		Signed:     true,
		Index:      best.build,
		Exportable: len(exportable) > 0,
		Partial:    best.signers < countSigners(all),
	}, firstErr
}

// bestOf returns the first of the builds that add the most signers.
func bestOf(signatures []borrowing) borrowing {
	return slices.MaxFunc(signatures, func(a, b borrowing) int { return a.signers - b.signers })
}

func (b *Builds) mayBeDeletedByHand(repo oci.Repo, index fsm.Parent) bool {
	if index.IsTagged {
		return false
	}

	byPolicy, err := b.state.WasUntaggedByPolicy(repo, index.Digest)
	return err != nil || !byPolicy
}

// loneAttestation chooses the attestation for a platform that is exported without any of its builds. It prefers one
// with an SBOM, and then the newest. It fails if the export has no SBOM, and one may be among what can't be read.
func (b *Builds) loneAttestation(
	ctx context.Context, platform Reference, exported []digest.Digest,
) (attestation digest.Digest, losesSBOM bool, _ error) {
	choice := attestationChoice{inspection: b.inspector.Inspect(ctx, platform.Repo), platform: platform.Digest}

	for index, err := range choice.inspection.Indexes(platform.Digest) {
		switch {
		case err != nil:
			choice.firstErr = cmp.Or(choice.firstErr, err)
		case slices.Contains(exported, index.Digest):
			choice.addExported(index)
		case !choice.hasBuild && !choice.hasSBOM && !b.mayBeDeletedByHand(platform.Repo, index):
			choice.consider(index)
		}
	}
	if choice.hasSBOM {
		return choice.attestation, false, nil
	}

	sboms, err := b.sbomFor(ctx, platform)
	for _, sbom := range sboms {
		losesSBOM = losesSBOM || sbom.unknown == nil

		// An exported build arrives with all that it has, even if Pier can't read it.
		if !slices.Contains(exported, sbom.build) {
			err = cmp.Or(err, sbom.unknown)
		}
	}
	return choice.attestation, losesSBOM, cmp.Or(choice.firstErr, err)
}

// attestationChoice holds the state of Builds.loneAttestation.
type attestationChoice struct {
	inspection *inspect.Inspection
	platform   digest.Digest

	attestation digest.Digest // the best one so far, unless hasBuild is set
	hasBuild    bool          // whether one of the platform's builds is exported
	hasSBOM     bool          // whether the exported builds, or else the attestation, are known to have an SBOM
	firstErr    error
}

// addExported records a build that is exported, and that makes a lone attestation unnecessary.
func (c *attestationChoice) addExported(build fsm.Parent) {
	if !c.hasBuild {
		*c = attestationChoice{inspection: c.inspection, platform: c.platform, hasBuild: true}
	}

	if hasSBOM, err := c.inspection.HasSBOMFor(build, c.platform); err == nil && hasSBOM {
		c.hasSBOM = true
	}
}

// consider chooses a build's attestation if it is the first one, or has an SBOM.
func (c *attestationChoice) consider(build fsm.Parent) {
	candidate, err := c.inspection.ReferringAttestation(build.Digest, c.platform)
	if candidate != "" {
		c.hasSBOM, err = c.inspection.AnnouncesSBOM(candidate)
	}
	c.firstErr = cmp.Or(c.firstErr, err)

	if c.attestation == "" || c.hasSBOM {
		c.attestation = candidate
	}
}
