package client

import (
	"slices"
	"sort"
)

// MaxAffected is the maximum number of entries that a Preview lists.
const MaxAffected = 1000

// PreviewRequest selects what is about to be deleted, purged or renamed. Without `tag` and `digests`, it selects the
// whole repository.
type PreviewRequest struct {
	// Repository is the name of the repository.
	Repository string `json:"repository"`
	// Tag selects one tag, or the tags that match a pattern such as `pr-*`.
	Tag string `json:"tag,omitempty" api:"nonempty"`
	// Digests selects images with all their tags. It has up to 100 full digests, separated by spaces. Together with `tag`,
	// it limits the tags to those that point at one of these images.
	Digests string `json:"digests,omitempty" api:"nonempty"`
}

// MaxPreviewedImages is the maximum number of digests in a PreviewRequest.
const MaxPreviewedImages = 100

func (r PreviewRequest) repo() string { return r.Repository }

// Affected is a tag, or an image without a tag, that a change would take away.
type Affected struct {
	// Tag is the name of the tag. It is omitted for an image that has no tag.
	Tag string `json:"tag,omitempty"`
	// Digest identifies the image.
	Digest string `json:"digest"`
	// InUse names the in-use lists that report the tag or its image as running.
	InUse []InUse `json:"in_use,omitempty"`
	// Immutable is true if a policy makes the tag immutable.
	Immutable bool `json:"immutable,omitempty"`
}

// rank orders entries by how much their loss matters. The lowest rank matters most.
func (a Affected) rank() int {
	switch {
	case len(a.InUse) > 0:
		return 0
	case a.Immutable:
		return 1
	}
	return 2
}

// Preview says what a deletion, a purge or a rename would affect.
type Preview struct {
	// Affected lists up to 1,000 entries: first those in use, then the immutable ones, and then the others.
	Affected []Affected `json:"affected"`
	// Omitted is the number of entries that `affected` leaves out.
	Omitted int `json:"omitted"`
	// InUse is the number of entries that are in use, including omitted ones.
	InUse int `json:"in_use"`
	// Immutable is the number of immutable tags, including omitted ones.
	Immutable int `json:"immutable"`
	// Locked is true if the caller may not remove one of the immutable tags, so that the change would fail.
	Locked bool `json:"locked,omitempty"`
	// LosingSignature lists the other tags that would lose a signature, because they point at a platform of a selected
	// image. It has up to 100 tags for each platform.
	LosingSignature []string `json:"losing_signature,omitempty"`
	// MayLoseSignature has the digests of the images for which that is unknown, because not all of their signatures can
	// be read.
	MayLoseSignature []string `json:"may_lose_signature,omitempty"`
	// Earlier lists the images that a purge would leave, although its tags once pointed at them. It is set only if the
	// request selects one image, and the caller may purge it.
	Earlier EarlierImages `json:"earlier,omitzero"`
}

// Add counts an entry, and lists it unless MaxAffected entries that matter at least as much are listed already.
func (p *Preview) Add(entry Affected) {
	if len(entry.InUse) > 0 {
		p.InUse++
	}
	if entry.Immutable {
		p.Immutable++
	}

	position := sort.Search(len(p.Affected), func(i int) bool { return p.Affected[i].rank() > entry.rank() })
	p.Affected = slices.Insert(p.Affected, position, entry)

	if len(p.Affected) > MaxAffected {
		p.Affected = p.Affected[:MaxAffected]
		p.Omitted++
	}
}

// NeedsWarning reports whether anything that is affected is in use or immutable.
func (p Preview) NeedsWarning() bool { return p.InUse > 0 || p.Immutable > 0 }

// PreviewChange lists the tags and images that deleting, purging or renaming the selection would affect, and says which
// of them are in use or immutable. For a whole repository, it includes only those untagged images that are in use, and
// only if the caller may push.
var PreviewChange = Call[PreviewRequest, Preview]{
	Path: "/images/preview", Stability: Internal, Right: MayPull, Repo: PreviewRequest.repo, Read: true,
}
