package retention

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// ruleEvaluator applies one retention rule either to the images or to the build caches of one repository.
type ruleEvaluator struct {
	fsm.RetentionRule

	// noun is what the reasons call the things that are counted.
	noun string
	// scope is added to each reason, to tell users which rule it comes from.
	scope string
	// newest holds the images that KeepLast has kept so far.
	newest map[digest.Digest]bool
	// places counts those images, except that a tie counts once. tie is the push time that further images may share.
	places int
	tie    time.Time
	// lowest is the lowest version that KeepVersions keeps.
	lowest oci.Version
	// highest holds the images that KeepVersions keeps, with all their tags. Each image maps to a version for which it
	// is kept, which is a release if there is one.
	highest map[digest.Digest]oci.Version

	// Only KeepAliases uses these: the images that have a selected tag, and for each kept image a tag that is the reason.
	selectedImages map[digest.Digest]bool
	keptFor        map[digest.Digest]oci.Tag
}

// newRuleEvaluator prepares a rule, given the repository's version tags with the highest first.
func newRuleEvaluator(rule fsm.RetentionRule, noun string, versions []versionedTag) *ruleEvaluator {
	e := &ruleEvaluator{
		RetentionRule: rule,
		noun:          noun,
		newest:        make(map[digest.Digest]bool),
		lowest:        oci.Version{IsBare: true, IsPrerelease: true}, // This value is lower than any real version.
		highest:       make(map[digest.Digest]oci.Version),
	}

	if !rule.Tags.Equal(pattern.NewTagList("*")) {
		e.scope = " (rule for " + rule.Tags.String() + ")"
	}

	if rule.KeepVersions > 0 {
		isUnselected := func(tag versionedTag) bool { return !rule.Tags.Match(string(tag.Tag)) }
		e.findHighest(slices.DeleteFunc(slices.Clone(versions), isUnselected))
	}
	return e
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

// findImages prepares KeepAliases, given all tags of the repository.
func (e *ruleEvaluator) findImages(policy fsm.Policy, tags []fsm.TagInfo) {
	e.selectedImages = make(map[digest.Digest]bool)
	e.keptFor = make(map[digest.Digest]oci.Tag)

	for _, tag := range tags {
		if e.Tags.Match(string(tag.Tag)) {
			e.selectedImages[tag.Digest] = true
		}
		if policy.IsImmutable(tag.Tag) || e.KeepTags.Match(string(tag.Tag)) {
			e.keptFor[tag.Digest] = max(e.keptFor[tag.Digest], tag.Tag) // The reason mustn't depend on the tags' order.
		}
	}
}

// counts reports whether a tag competes with others for a limited number of places.
func (e *ruleEvaluator) counts(tag oci.Tag) bool {
	return (e.KeepLast > 0 || e.KeepVersions > 0) && !e.KeepTags.Match(string(tag))
}

// decideWithAliases is like decide, but also applies KeepAliases.
func (e *ruleEvaluator) decideWithAliases(info fsm.TagInfo) (keep bool, reason string) {
	keep, reason = e.decide(info)
	if keep && e.KeepAliases {
		e.keptFor[info.Digest] = info.Tag
	}

	if other := e.keptFor[info.Digest]; !keep && other != "" {
		return true, "the same image as " + string(other)
	}
	return keep, reason
}

// decide applies the rule to a tag that it selects. It must be called for each such tag, newest first.
func (e *ruleEvaluator) decide(info fsm.TagInfo) (keep bool, reason string) {
	for _, selector := range e.KeepTags {
		if selector.Match(string(info.Tag)) {
			return true, "matches " + selector.String()
		}
	}

	if !e.tie.IsZero() && info.Pushed.Equal(e.tie) && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		return true, "imported with the same date as " + among(e.KeepLast, "newest "+e.noun)
	}

	if e.places < e.KeepLast && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		e.places++

		// The order of copied tags with the same date comes only from their names.
		if isCopy := info.Pushed.Before(info.Time); isCopy {
			e.tie = info.Pushed
		}
	}
	if e.newest[info.Digest] {
		return true, among(e.KeepLast, "newest "+e.noun)
	}

	if version, isKept := e.keptVersion(info); isKept {
		return true, e.versionReason(version)
	}

	unusedFor := english.Plural(int(info.Unused/24), "day", "")
	if info.Unused < e.KeepUsed {
		return true, "used " + unusedFor + " ago"
	}

	return false, deletionReason(e.RetentionRule, e.noun, unusedFor)
}

// keptVersion reports whether KeepVersions keeps a tag, and returns the version for which it does so.
func (e *ruleEvaluator) keptVersion(info fsm.TagInfo) (oci.Version, bool) {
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

// deletionReason explains to users why a retention rule doesn't keep a tag.
func deletionReason(rule fsm.RetentionRule, noun, unusedFor string) string {
	var unmet []string
	if rule.KeepLast > 0 {
		unmet = append(unmet, "not "+among(rule.KeepLast, "newest "+noun))
	}
	if rule.KeepVersions > 0 {
		unmet = append(unmet, "not "+among(rule.KeepVersions, "highest version"))
	}
	if rule.KeepUsed > 0 {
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
