package retention

import (
	"cmp"
	"fmt"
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
func asVersion(tag Tag) (versionedTag, bool) {
	version, isVersion := oci.ParseVersion(tag.Tag)
	return versionedTag{Tag: tag.Tag, Digest: tag.Digest, version: version}, isVersion
}

// isAbove reports whether t has a higher version than other. It is always true if other is the zero value.
func (t versionedTag) isAbove(other versionedTag) bool {
	return other.Tag == "" || t.version.Compare(other.version) > 0
}

// sortByVersion returns the tags that are version numbers, highest first, and then by name.
func sortByVersion(tags []Tag) []versionedTag {
	var versions []versionedTag
	for _, info := range tags {
		if tag, isVersion := asVersion(info); isVersion {
			versions = append(versions, tag)
		}
	}

	slices.SortFunc(versions, highestFirst)
	return versions
}

// highestFirst orders tags by descending version, and then by name.
func highestFirst(a, b versionedTag) int {
	return cmp.Or(b.version.Compare(a.version), cmp.Compare(a.Tag, b.Tag))
}

// findHighest works out which versions KeepVersions keeps. A tag with an unknown suffix may be a release, such as
// 1.4-r2, or the build of a branch, such as 1.5-next.1. The releases are therefore counted both with and without such
// tags, and the count that keeps more wins.
func (e *ruleEvaluator) findHighest(versions []versionedTag) {
	mayBeRelease := func(v oci.Version) bool { return !v.IsPrerelease }
	if lowest, count := countReleases(versions, e.KeepVersions, mayBeRelease); count == e.KeepVersions {
		e.lowest = lowest
	}

	lowest, count := countReleases(versions, e.KeepVersions, oci.Version.IsKnownRelease)
	if count > 0 && lowest.Compare(e.lowest) < 0 {
		e.lowest = lowest
	}

	for _, tag := range versions {
		if tag.version.Compare(e.lowest) < 0 {
			continue
		}

		if known, found := e.highest[tag.Digest]; !found || known.IsPrerelease {
			e.highest[tag.Digest] = tag.version
		}
	}
}

// countReleases counts up to limit releases from the highest down, and returns the last one. A release counts once even
// if it has several tags, such as 1.2, 1.2.3 and 1.2.3-alpine.
func countReleases(versions []versionedTag, limit int, isRelease func(oci.Version) bool) (last oci.Version, count int) {
	counted := make(map[digest.Digest]bool)

	for _, tag := range versions {
		if count == limit {
			break
		}
		if counted[tag.Digest] || !isRelease(tag.version) {
			continue
		}
		counted[tag.Digest] = true

		if count == 0 || tag.version.Compare(last) < 0 {
			last = tag.version
			count++
		}
	}

	return last, count
}

// keptVersion reports whether KeepVersions keeps a tag, and returns the version for which it does so.
func (e *ruleEvaluator) keptVersion(info Tag) (oci.Version, bool) {
	if e.KeepVersions <= 0 {
		return oci.Version{}, false
	}
	if version, found := e.highest[info.Digest]; found {
		return version, true
	}

	// With KeepAliases, the rule also sees tags that it doesn't select, and whose versions it hasn't ranked.
	version, isVersion := oci.ParseVersion(info.Tag)
	return version, isVersion && version.Compare(e.lowest) >= 0
}

// versionReason explains to users why KeepVersions keeps a version. A pre-release has its own reason, because it
// doesn't count as one of the highest versions.
func (e *ruleEvaluator) versionReason(version oci.Version) string {
	switch {
	case !version.IsPrerelease:
		return among(e.KeepVersions, "highest version")
	case e.KeepVersions == 1:
		return "a pre-release with no higher release"
	}
	return fmt.Sprintf("a pre-release with fewer than %d higher releases", e.KeepVersions)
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
	var below []versionedTag
	for _, tag := range candidates {
		isComparable := tag.version.IsBare == limit.version.IsBare
		if isComparable && limit.isAbove(tag) && repo.isImage(tag.Digest) {
			below = append(below, tag)
		}
	}

	if len(below) == 0 {
		return ""
	}
	return slices.MinFunc(below, highestFirst).Tag
}
