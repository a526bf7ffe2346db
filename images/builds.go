package images

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
)

// Builds says what a platform borrows from its builds, which are the indexes that list it. Tools attach signatures,
// SBOMs and reports to the index of a multi-platform image, so a platform that is named directly has none of its own.
// It borrows:
//   - each signer's signature, from the newest build that has it
//   - the SBOM of the newest build that has one
//   - the scan reports and VEX statements that count for its verdict
//
// This file finds those builds. Garbage collection keeps them (builds_keep.go), an export takes one along
// (builds_export.go), and the preview of a deletion warns of their loss (builds_preview.go). Builds is safe for
// concurrent use.
type Builds struct {
	state      *fsm.State
	inspector  *inspect.Reader
	signatures *Signatures
	reports    *report.Reader
}

// borrowing names a build from which a platform borrows something, or may do so.
type borrowing struct {
	build digest.Digest
	// signers counts the signers that the build adds to the platform's verdict. It is 0 for a signature by an unknown key,
	// and for everything but signatures.
	signers int
	// unknown, unless it is nil, says why Pier can't tell what the build has for the platform.
	unknown error
}

// borrowedBy returns everything that a platform borrows. If a search has ended early, any other build may matter too,
// and the results so far come together with an error. The same holds for the three searches below.
func (b *Builds) borrowedBy(ctx context.Context, caller propose.Caller, platform Reference) ([]borrowing, error) {
	// Clients pull a build's attestations too, but those borrow nothing.
	if b.inspector.Inspect(ctx, platform.Repo).IsBuildAttestation(platform.Digest) {
		return nil, nil
	}

	signatures, signatureErr := b.signaturesFor(ctx, caller, platform, nil)
	sboms, sbomErr := b.sbomFor(ctx, platform)
	reports, reportErr := b.reportsFor(ctx, platform)

	return slices.Concat(signatures, sboms, reports), cmp.Or(signatureErr, sbomErr, reportErr)
}

// signaturesFor returns the builds that add to the verdict on a platform's signatures, newest first. It ignores those
// for which isExcluded, unless it is nil, returns true.
func (b *Builds) signaturesFor(
	ctx context.Context, caller propose.Caller, platform Reference, isExcluded func(fsm.Parent) bool,
) ([]borrowing, error) {
	signers, err := b.signatures.signersFor(platform.Repo)
	if err != nil {
		return nil, err
	}

	c := b.signatures.newCheck(ctx, caller, platform.Repo, nil)
	if err := c.awaitTurn(ctx); err != nil {
		return nil, err
	}
	defer c.endTurn()

	search := &signatureSearch{check: c, manifest: platform.Digest, signers: signers, isExcluded: isExcluded}
	search.examine(ctx, platform.Digest)
	search.examineNewestFirst(ctx)
	return search.borrowed, search.firstErr
}

// countSigners returns how many signers a result of signaturesFor adds.
func countSigners(signatures []borrowing) int {
	total := 0
	for _, signature := range signatures {
		total += signature.signers
	}
	return total
}

// sbomFor returns the newest build that has an SBOM for a platform, if any, after the newer ones that can't be read.
func (b *Builds) sbomFor(ctx context.Context, platform Reference) ([]borrowing, error) {
	search, err := b.inspector.Inspect(ctx, platform.Repo).SBOMBuild(platform.Digest)

	found := unknownBorrowings(search.Unreadable)
	if search.Build != "" {
		found = append(found, borrowing{build: search.Build})
	}
	return found, err
}

// reportsFor returns the builds whose scan reports or VEX statements count for a platform, or can't be read.
func (b *Builds) reportsFor(ctx context.Context, platform Reference) ([]borrowing, error) {
	builds, unreadable, err := b.reports.ReportingBuilds(ctx, platform.Repo, platform.Digest)

	found := unknownBorrowings(unreadable)
	for _, build := range builds {
		found = append(found, borrowing{build: build})
	}
	return found, err
}

func unknownBorrowings(builds []inspect.UnreadableBuild) []borrowing {
	var found []borrowing
	for _, build := range builds {
		found = append(found, borrowing{build: build.Index, unknown: build.Err})
	}
	return found
}
