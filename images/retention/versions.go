package retention

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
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

// rankVersions returns the tags that are version numbers for each kind of artifact, highest first, and then by name. It
// leaves out the tags that were just restored, and those whose manifests can't be read.
func rankVersions(repo Repository, policy fsm.Policy) map[inspect.Category][]versionedTag {
	versions := make(map[inspect.Category][]versionedTag)
	for _, info := range repo.Tags {
		tag, isVersion := asVersion(info)
		if !isVersion || info.isJustRestored(policy) {
			continue
		}

		if category, err := repo.CategoryOf(tag.Digest); err == nil {
			versions[category] = append(versions[category], tag)
		}
	}

	for _, ranked := range versions {
		slices.SortFunc(ranked, highestFirst)
	}
	return versions
}

// highestFirst orders tags by descending version, and then by name.
func highestFirst(a, b versionedTag) int {
	return cmp.Or(b.version.Compare(a.version), cmp.Compare(a.Tag, b.Tag))
}

// findHighest works out which versions of one kind of artifact KeepVersions keeps. A tag with an unknown suffix may be
// a release, such as 1.4-r2, or the build of a branch, such as 1.5-next.1. The releases are therefore counted both with
// and without such tags, and the count that keeps more wins.
func (e *ruleEvaluator) findHighest(category inspect.Category, versions []versionedTag) {
	limit := oci.Version{IsBare: true, IsPrerelease: true} // This value is lower than any real version.

	mayBeRelease := func(v oci.Version) bool { return !v.IsPrerelease }
	if lowest, count := countReleases(versions, e.KeepVersions, mayBeRelease); count == e.KeepVersions {
		limit = lowest
	}

	lowest, count := countReleases(versions, e.KeepVersions, oci.Version.IsKnownRelease)
	if count > 0 && lowest.Compare(limit) < 0 {
		limit = lowest
	}
	e.lowest[category] = limit

	for _, tag := range versions {
		if tag.version.Compare(limit) < 0 {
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
func (e *ruleEvaluator) keptVersion(info Tag, category inspect.Category) (oci.Version, bool) {
	if e.KeepVersions <= 0 {
		return oci.Version{}, false
	}
	if version, found := e.highest[info.Digest]; found {
		return version, true
	}

	// With KeepAliases, the rule also sees tags that it doesn't select, and whose versions it hasn't ranked.
	version, isVersion := oci.ParseVersion(info.Tag)
	return version, isVersion && version.Compare(e.lowest[category]) >= 0
}

// versionReason explains to users why KeepVersions keeps a version. A pre-release has its own reason, because it
// doesn't count as one of the highest versions.
func (e *ruleEvaluator) versionReason(version oci.Version, category inspect.Category) string {
	switch {
	case !version.IsPrerelease:
		return amongHighest(e.KeepVersions, category)
	case e.KeepVersions == 1:
		return "a pre-release with no higher release"
	}
	return fmt.Sprintf("a pre-release with fewer than %d higher releases", e.KeepVersions)
}

// FindInversion reports whether the result of Decide deletes a version while it keeps a lower one of the same kind of
// artifact. That can happen with time-based rules if old versions were pushed last. It returns the highest such deleted
// version, and the next lower version that is kept.
func FindInversion(repo Repository, decisions []Decision) (deleted, kept oci.Tag, found bool) {
	highestDeleted := make(map[inspect.Category]versionedTag)
	highestKept := make(map[digest.Digest]versionedTag)

	for _, i := range newestFirst(repo.Tags) {
		tag, isVersion := asVersion(repo.Tags[i])

		switch {
		case !isVersion || decisions[i].Unselected:
			// It is no inversion if a rule for 2.* deletes some of its tags, and leaves 1.0 alone.
		case decisions[i].Keep:
			if tag.isAbove(highestKept[tag.Digest]) {
				highestKept[tag.Digest] = tag
			}
		default:
			if category, err := repo.CategoryOf(tag.Digest); err == nil && tag.isAbove(highestDeleted[category]) {
				highestDeleted[category] = tag
			}
		}
	}

	if len(highestDeleted) == 0 {
		return "", "", false
	}
	return highestInversion(repo, highestDeleted, highestKept)
}

// inversion is a deleted version, together with a lower one that is kept.
type inversion struct{ deleted, kept versionedTag }

// highestInversion completes FindInversion, given the highest deleted version of each kind of artifact, and the highest
// version of each kept image.
func highestInversion(
	repo Repository, highestDeleted map[inspect.Category]versionedTag, highestKept map[digest.Digest]versionedTag,
) (deleted, kept oci.Tag, found bool) {
	var all []inversion
	for _, tag := range highestKept {
		category, err := repo.CategoryOf(tag.Digest)
		limit, hasDeletion := highestDeleted[category]

		isComparable := err == nil && hasDeletion && tag.version.IsBare == limit.version.IsBare
		if isComparable && limit.isAbove(tag) {
			all = append(all, inversion{deleted: limit, kept: tag})
		}
	}

	if len(all) == 0 {
		return "", "", false
	}

	highest := slices.MinFunc(all, func(a, b inversion) int {
		return cmp.Or(highestFirst(a.deleted, b.deleted), highestFirst(a.kept, b.kept))
	})
	return highest.deleted.Tag, highest.kept.Tag, true
}
