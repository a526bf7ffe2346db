package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
)

// ByPolicy is recorded in place of a user name when a retention policy deletes a tag. It can't be mistaken for a real
// user, because user names don't contain spaces.
const ByPolicy = "a policy"

// Retention decides which tags of one repository a retention policy keeps. Create one with State.Retention, and then
// call Keeps for each tag. It isn't safe for concurrent use.
type Retention struct {
	// UsedIn, if it is set, returns where a tag's image is running, or "" if the image isn't in use. A tag that is in use
	// is kept regardless of the policy.
	UsedIn func(TagInfo) string

	policy Policy
	// newest holds the images that the KeepLast rule has kept so far.
	newest map[digest.Digest]bool
	// lowest is the lowest version that the KeepVersions rule keeps.
	lowest Version
	// highest holds the images that the KeepVersions rule keeps, with all their tags.
	highest map[digest.Digest]bool

	// kept maps each image to the highest of its version tags that Keeps has kept.
	kept map[digest.Digest]versionedTag
	// deleted is the highest version tag that Keeps has rejected.
	deleted versionedTag
}

// versionedTag is a tag whose name is a version number, together with the parsed version.
type versionedTag struct {
	TagAt
	version Version
}

// isAbove reports whether t has a higher version than other. It is always true if other is the zero value.
func (t versionedTag) isAbove(other versionedTag) bool {
	return other.Tag == "" || t.version.Compare(other.version) > 0
}

// HasRetention reports whether the policy has a retention rule, and may therefore delete tags.
func (p Policy) HasRetention() bool {
	return p.KeepLast > 0 || p.KeepVersions > 0 || p.KeepUsed > 0 || len(p.KeepTags) > 0
}

// Retention prepares to evaluate a policy's retention rules against the tags of a repository. It fails only if the
// state can't be read.
func (s *State) Retention(name Repo, policy Policy) (*Retention, error) {
	var tags []TagAt
	if policy.KeepVersions > 0 {
		err := s.EachTag(name, func(tag TagAt) {
			if _, isVersion := ParseVersion(tag.Tag); isVersion {
				tags = append(tags, tag)
			}
		})
		if err != nil {
			return nil, err
		}
	}

	return newRetention(policy, tags), nil
}

// newRetention works out which versions the KeepVersions rule keeps, given all tags of a repository. Only releases
// count towards the limit, so a pre-release never causes a release to be deleted. A release counts once even if it has
// several tags, such as 1.2, 1.2.3 and 1.2.3-alpine.
func newRetention(policy Policy, tags []TagAt) *Retention {
	r := &Retention{
		policy:  policy,
		newest:  make(map[digest.Digest]bool),
		lowest:  Version{bare: true, prerelease: true}, // This value is lower than any real version.
		highest: make(map[digest.Digest]bool),
		kept:    make(map[digest.Digest]versionedTag),
	}

	var lastRelease versionedTag
	releases := 0
	counted := make(map[digest.Digest]bool)

	for _, tag := range sortByVersion(tags) {
		if tag.version.Compare(r.lowest) < 0 {
			break
		}
		r.highest[tag.Digest] = true

		if tag.version.prerelease || counted[tag.Digest] {
			continue
		}
		counted[tag.Digest] = true

		isVariantOfLast := releases > 0 && !lastRelease.isAbove(tag)
		if isVariantOfLast {
			continue
		}

		lastRelease = tag
		releases++
		if releases == policy.KeepVersions {
			r.lowest = tag.version
		}
	}

	return r
}

// sortByVersion returns the tags that are version numbers, highest first.
func sortByVersion(tags []TagAt) []versionedTag {
	var versions []versionedTag
	for _, tag := range tags {
		if version, ok := ParseVersion(tag.Tag); ok {
			versions = append(versions, versionedTag{TagAt: tag, version: version})
		}
	}

	slices.SortStableFunc(versions, func(a, b versionedTag) int { return b.version.Compare(a.version) })
	return versions
}

// Keeps reports whether the policy keeps a tag, and gives a reason that can be shown to users. It counts the images
// that it sees, so it must be called for every tag of the repository, newest first.
func (r *Retention) Keeps(info TagInfo) (keep bool, reason string) {
	version, isVersion := ParseVersion(info.Tag)
	isHighVersion := r.highest[info.Digest] || (isVersion && version.Compare(r.lowest) >= 0)

	keep, reason = r.decide(info, isHighVersion)
	if !keep && r.UsedIn != nil {
		if place := r.UsedIn(info); place != "" {
			keep = true
			reason = "in use in " + place
		}
	}

	if isVersion {
		tag := versionedTag{TagAt: TagAt{Tag: info.Tag, Digest: info.Digest}, version: version}
		switch {
		case keep && tag.isAbove(r.kept[tag.Digest]):
			r.kept[tag.Digest] = tag
		case !keep && tag.isAbove(r.deleted):
			r.deleted = tag
		}
	}

	return keep, reason
}

// Inversion reports whether the policy deletes a version while it keeps a lower one. That can happen with time-based
// rules if old versions were pushed last. Inversion returns the highest deleted version and the next lower version that
// is kept. Call it after all tags have been passed to Keeps.
func (r *Retention) Inversion() (deleted, kept Tag, found bool) {
	if r.deleted.Tag == "" {
		return "", "", false
	}

	var closest versionedTag
	for _, tag := range r.kept {
		isComparable := tag.version.bare == r.deleted.version.bare
		if !isComparable || !r.deleted.isAbove(tag) {
			continue
		}

		// Ties are broken by name, so that the result doesn't depend on the map's iteration order.
		if tag.isAbove(closest) || (!closest.isAbove(tag) && tag.Tag < closest.Tag) {
			closest = tag
		}
	}

	return r.deleted.Tag, closest.Tag, closest.Tag != ""
}

// decide applies the policy's rules to a tag. isHighVersion says whether the KeepVersions rule covers the tag.
func (r *Retention) decide(info TagInfo, isHighVersion bool) (keep bool, reason string) {
	policy := r.policy
	if !policy.HasRetention() {
		return true, "no policy deletes tags here"
	}
	if strings.HasPrefix(string(info.Tag), "sha256-") {
		return true, "deleted only with the image that it is attached to"
	}

	// If retention deleted immutable tags, anyone could free such a tag for reuse by pushing enough newer images.
	if policy.IsImmutable(info.Tag) {
		return true, "immutable"
	}

	for _, pattern := range policy.KeepTags {
		if matchesTag([]string{pattern}, info.Tag) {
			return true, "matches " + pattern
		}
	}

	if len(r.newest) < policy.KeepLast {
		r.newest[info.Digest] = true
	}
	if r.newest[info.Digest] {
		return true, among(policy.KeepLast, "newest image")
	}

	if policy.KeepVersions > 0 && isHighVersion {
		return true, among(policy.KeepVersions, "highest version")
	}

	unusedFor := english.Plural(int(info.Unused/24), "day", "")
	if info.Unused < policy.KeepUsed {
		return true, "used " + unusedFor + " ago"
	}

	return false, deletionReason(policy, unusedFor)
}

// deletionReason explains to users why none of a policy's retention rules keeps a tag.
func deletionReason(policy Policy, unusedFor string) string {
	var unmet []string
	if policy.KeepLast > 0 {
		unmet = append(unmet, "not "+among(policy.KeepLast, "newest image"))
	}
	if policy.KeepVersions > 0 {
		unmet = append(unmet, "not "+among(policy.KeepVersions, "highest version"))
	}
	if policy.KeepUsed > 0 {
		unmet = append(unmet, "not used for "+unusedFor)
	}

	if len(unmet) == 0 {
		return "matches no pattern to keep"
	}

	return strings.Join(unmet, ", and ")
}

// among returns a phrase such as "one of the 3 newest images", or "the newest image" if n is 1.
func among(n int, thing string) string {
	if n == 1 {
		return "the " + thing
	}
	return fmt.Sprintf("one of the %d %ss", n, thing)
}
