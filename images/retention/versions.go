package retention

import (
	"cmp"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// versionedTag is a tag whose name is a version number, together with the parsed version.
type versionedTag struct {
	fsm.TagAt
	version oci.Version
}

// asVersion reports whether a tag is a version number.
func asVersion(tag fsm.TagInfo) (versionedTag, bool) {
	version, isVersion := oci.ParseVersion(tag.Tag)
	return versionedTag{TagAt: fsm.TagAt{Tag: tag.Tag, Digest: tag.Digest}, version: version}, isVersion
}

// isAbove reports whether t has a higher version than other. It is always true if other is the zero value.
func (t versionedTag) isAbove(other versionedTag) bool {
	return other.Tag == "" || t.version.Compare(other.version) > 0
}

// sortByVersion returns the tags that are version numbers, highest first, and then by name.
func sortByVersion(tags []fsm.TagInfo) []versionedTag {
	var versions []versionedTag
	for _, info := range tags {
		if tag, isVersion := asVersion(info); isVersion {
			versions = append(versions, tag)
		}
	}

	slices.SortFunc(versions, func(a, b versionedTag) int {
		return cmp.Or(b.version.Compare(a.version), cmp.Compare(a.Tag, b.Tag))
	})
	return versions
}

// FindInversion reports whether the result of Decide deletes a version while it keeps a lower one. That can happen with
// time-based rules if old versions were pushed last. It returns the highest deleted version, and the next lower version
// that is kept.
func FindInversion(repo Repository, decisions []Decision) (deleted, kept oci.Tag, found bool) {
	var highestDeleted versionedTag
	highestKept := make(map[digest.Digest]versionedTag)

	for _, i := range newestFirst(repo.Tags) {
		tag, isVersion := asVersion(repo.Tags[i])

		switch {
		case !isVersion || decisions[i].Unselected:
			// It is no inversion if a rule for 2.* deletes some of its tags, and leaves 1.0 alone.
		case decisions[i].Keep && tag.isAbove(highestKept[tag.Digest]):
			highestKept[tag.Digest] = tag
		case !decisions[i].Keep && tag.isAbove(highestDeleted) && repo.isImage(tag.Digest):
			highestDeleted = tag
		}
	}

	if highestDeleted.Tag == "" {
		return "", "", false
	}

	closest := closestBelow(repo, highestDeleted, highestKept)
	return highestDeleted.Tag, closest, closest != ""
}

// closestBelow returns the highest of the candidates that is an image with a lower version than limit, or "".
func closestBelow(repo Repository, limit versionedTag, candidates map[digest.Digest]versionedTag) oci.Tag {
	var closest versionedTag
	for _, tag := range candidates {
		isComparable := tag.version.IsBare == limit.version.IsBare
		if !isComparable || !limit.isAbove(tag) || !repo.isImage(tag.Digest) {
			continue
		}

		// Ties are broken by name, so that the result doesn't depend on the map's iteration order.
		if tag.isAbove(closest) || (!closest.isAbove(tag) && tag.Tag < closest.Tag) {
			closest = tag
		}
	}

	return closest.Tag
}
