package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// companionFinder is implemented by a Source that knows what a platform borrows from the indexes that list it.
type companionFinder interface {
	Companions(ctx context.Context, repo string, images []digest.Digest) ([]model.Companions, error)
}

// selectCompanions adds what the selected platforms need from their builds, and notes what they will arrive without.
func (r *repository) selectCompanions(ctx context.Context) error {
	finder, ok := r.from.(companionFinder)
	if !ok || len(r.selected) == 0 {
		return nil
	}

	var digests []digest.Digest
	selected := make(map[digest.Digest]Image)
	for _, image := range r.selected {
		if _, isKnown := selected[image.Digest]; !isKnown && image.Digest != "" {
			selected[image.Digest] = image
			digests = append(digests, image.Digest)
		}
	}

	all, err := finder.Companions(ctx, r.name, digests)
	if err := classifyPull(err); isFatal(err) {
		return err
	}
	if err != nil {
		r.note(r.displayName(), "platforms that are signed only through an index may arrive unsigned: "+err.Error())
		return nil
	}

	r.loneAttestations = make(map[digest.Digest]digest.Digest)
	for _, companions := range all {
		r.loneAttestations[companions.Platform] = companions.Attestation

		name := selected[companions.Platform].nameIn(r.displayName())
		if companions.LosesSBOM {
			r.note(name, "this platform's SBOM was left out, because it belongs to an index that isn't being exported; "+
				"select that index too")
		}
		if companions.Incomplete {
			r.note(name, "this platform may arrive without a signature or an SBOM that it borrows, because an index that "+
				"lists it, or an attachment of that index, can't be read")
		}
		if companions.Partial {
			r.note(name, "several indexes have this platform's signatures, but at most one is added; sign the platform itself")
		}

		if _, isSelected := selected[companions.Index]; companions.Signed && !isSelected {
			r.selectSignedBuild(name, companions)
		}
	}
	return nil
}

// selectSignedBuild adds the index that has a platform's signature, or notes why it can't. The index is pinned like an
// image that the selection names by digest.
func (r *repository) selectSignedBuild(platformName string, companions model.Companions) {
	index := companions.Index

	switch {
	case index == "":
		r.note(platformName, "this platform's signature was left out, because it is on an untagged index, which only "+
			"accounts with the push permission can export")
	case !companions.Exportable:
		r.note(platformName, fmt.Sprintf("this platform's signature was left out, because it is on the index %s@%s, which "+
			"may have been deleted on purpose; to include that index, name it with --digests", r.displayName(), index))
	default:
		r.note(platformName, fmt.Sprintf("the index %s was added, because it has this platform's signature", index))
		if !slices.Contains(r.pinned, index) {
			r.pinned = append(r.pinned, index)
			r.selected = append(r.selected, Image{Digest: index})
		}
	}
}
