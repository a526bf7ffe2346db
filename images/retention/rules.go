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

// findImages prepares KeepAliases, given all tags of the repository.
func (e *ruleEvaluator) findImages(policy fsm.Policy, tags []Tag) {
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

// givesPlaceTo reports whether an image is one of those that KeepLast or KeepVersions keeps.
func (e *ruleEvaluator) givesPlaceTo(image digest.Digest) bool {
	_, isHighest := e.highest[image]
	return isHighest || e.newest[image]
}

// decideWithAliases is like decide, but also applies KeepAliases.
func (e *ruleEvaluator) decideWithAliases(info Tag) (keep bool, reason string) {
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
func (e *ruleEvaluator) decide(info Tag) (keep bool, reason string) {
	if keep, reason := e.keepsByName(info); keep {
		return true, reason
	}

	if !e.tie.IsZero() && info.Pushed().Equal(e.tie) && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		return true, "imported with the same date as " + among(e.KeepLast, "newest "+e.noun)
	}

	if e.places < e.KeepLast && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		e.places++

		// The order of copied tags with the same date comes only from their names.
		if info.isCopy {
			e.tie = info.Pushed()
		}
	}
	if e.newest[info.Digest] {
		return true, among(e.KeepLast, "newest "+e.noun)
	}

	if version, isKept := e.keptVersion(info); isKept {
		return true, e.versionReason(version)
	}

	if keep, reason := e.keepsByUse(info); keep {
		return true, reason
	}

	return false, deletionReason(e.RetentionRule, e.noun, unusedFor(info))
}

// keepsUncounted applies only KeepTags and KeepUsed, for which a tag takes no other tag's place.
func (e *ruleEvaluator) keepsUncounted(info Tag) (keep bool, reason string) {
	if keep, reason := e.keepsByName(info); keep {
		return true, reason
	}
	return e.keepsByUse(info)
}

func (e *ruleEvaluator) keepsByName(info Tag) (keep bool, reason string) {
	for _, selector := range e.KeepTags {
		if selector.Match(string(info.Tag)) {
			return true, "matches " + selector.String()
		}
	}
	return false, ""
}

func (e *ruleEvaluator) keepsByUse(info Tag) (keep bool, reason string) {
	if info.Unused < e.KeepUsed {
		return true, "used " + unusedFor(info) + " ago"
	}
	return false, ""
}

// unusedFor returns a phrase such as "3 days".
func unusedFor(info Tag) string { return english.Plural(int(info.Unused/24), "day", "") }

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
