package retention

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// ruleEvaluator applies one retention rule to the tags of one repository.
type ruleEvaluator struct {
	fsm.RetentionRule

	// scope is added to each reason, to tell users which rule it comes from.
	scope string
	// tallies has a separate count for each kind of artifact, so that only an image displaces an image.
	tallies map[inspect.Category]tally
	// newest holds the images that KeepLast has kept so far.
	newest map[digest.Digest]bool
	// lowest has the lowest version of each kind of artifact that KeepVersions keeps.
	lowest map[inspect.Category]oci.Version
	// highest holds the images that KeepVersions keeps, with all their tags. Each image maps to a version for which it
	// is kept, which is a release if there is one.
	highest map[digest.Digest]oci.Version

	// Only KeepAliases uses these: the images that have a selected tag, and for each kept image a tag that is the reason.
	selectedImages map[digest.Digest]bool
	keptFor        map[digest.Digest]oci.Tag
}

// tally is how far KeepLast has counted one kind of artifact.
type tally struct {
	// places counts the kept images, except that a tie counts once.
	places int
	// tie is the push time that further images may share.
	tie time.Time
}

// newRuleEvaluator prepares a rule, given the result of rankVersions.
func newRuleEvaluator(rule fsm.RetentionRule, versions map[inspect.Category][]versionedTag) *ruleEvaluator {
	e := &ruleEvaluator{
		RetentionRule: rule,
		tallies:       make(map[inspect.Category]tally),
		newest:        make(map[digest.Digest]bool),
		lowest:        make(map[inspect.Category]oci.Version),
		highest:       make(map[digest.Digest]oci.Version),
	}

	if !rule.Tags.Equal(pattern.NewTagList("*")) {
		e.scope = " (rule for " + rule.Tags.String() + ")"
	}

	if rule.KeepVersions > 0 {
		isUnselected := func(tag versionedTag) bool { return !rule.Tags.Match(string(tag.Tag)) }
		for category, ranked := range versions {
			e.findHighest(category, slices.DeleteFunc(slices.Clone(ranked), isUnselected))
		}
	}
	return e
}

// findImages prepares KeepAliases, given all tags of the repository, and which of them other rules protect.
func (e *ruleEvaluator) findImages(tags []Tag, isProtected func(Tag) bool) {
	e.selectedImages = make(map[digest.Digest]bool)
	e.keptFor = make(map[digest.Digest]oci.Tag)

	for _, tag := range tags {
		if e.Tags.Match(string(tag.Tag)) {
			e.selectedImages[tag.Digest] = true
		}
		if isProtected(tag) || e.KeepTags.Match(string(tag.Tag)) {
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
func (e *ruleEvaluator) decideWithAliases(info Tag, category inspect.Category) (keep bool, reason string) {
	keep, reason = e.decide(info, category)
	if keep && e.KeepAliases {
		e.keptFor[info.Digest] = info.Tag
	}

	if other := e.keptFor[info.Digest]; !keep && other != "" {
		return true, "the same image as " + string(other)
	}
	return keep, reason
}

// decide applies the rule to a tag that it selects. It must be called for each such tag, newest first.
func (e *ruleEvaluator) decide(info Tag, category inspect.Category) (keep bool, reason string) {
	if keep, reason := e.keepsByName(info); keep {
		return true, reason
	}

	count := e.tallies[category]
	if !count.tie.IsZero() && info.Pushed().Equal(count.tie) && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		return true, "imported with the same date as " + amongNewest(e.KeepLast, category)
	}

	if count.places < e.KeepLast && !e.newest[info.Digest] {
		e.newest[info.Digest] = true
		count.places++

		// The order of copied tags with the same date comes only from their names.
		if info.isCopy {
			count.tie = info.Pushed()
		}
		e.tallies[category] = count
	}
	if e.newest[info.Digest] {
		return true, amongNewest(e.KeepLast, category)
	}

	if version, isKept := e.keptVersion(info, category); isKept {
		return true, e.versionReason(version, category)
	}

	if keep, reason := e.keepsByUse(info); keep {
		return true, reason
	}

	return false, deletionReason(e.RetentionRule, category, unusedFor(info))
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
func deletionReason(rule fsm.RetentionRule, category inspect.Category, unusedFor string) string {
	var unmet []string
	if rule.KeepLast > 0 {
		unmet = append(unmet, "not "+amongNewest(rule.KeepLast, category))
	}
	if rule.KeepVersions > 0 {
		unmet = append(unmet, "not "+amongHighest(rule.KeepVersions, category))
	}
	if rule.KeepUsed > 0 {
		unmet = append(unmet, "not used for "+unusedFor)
	}

	if len(unmet) == 0 {
		return "matches no pattern to keep"
	}

	return strings.Join(unmet, ", and ")
}

// amongNewest returns a phrase such as "one of the 3 newest charts".
func amongNewest(n int, category inspect.Category) string {
	noun, qualifier := describe(category)
	return among(n, "newest "+noun) + qualifier
}

// amongHighest returns a phrase such as "one of the 3 highest chart versions".
func amongHighest(n int, category inspect.Category) string {
	if category.IsImage() {
		return among(n, "highest version")
	}

	noun, qualifier := describe(category)
	return among(n, "highest "+noun+" version") + qualifier
}

// describe returns the noun for a kind of artifact, and the words that must follow to tell it from other kinds.
func describe(category inspect.Category) (noun, qualifier string) {
	noun = category.Name()
	if noun == "" {
		noun = "artifact"
		qualifier = fmt.Sprintf(" of type %+q", category.Type)
	}

	if category.IsAttached {
		noun = "attached " + noun
	}
	return noun, qualifier
}

// among returns a phrase such as "one of the 3 newest images", or "the newest image" if n is 1.
func among(n int, thing string) string {
	if n == 1 {
		return "the " + thing
	}
	return fmt.Sprintf("one of the %d %ss", n, thing)
}
