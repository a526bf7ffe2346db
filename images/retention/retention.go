package retention

import (
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// Repository is what retention needs to know about a repository.
type Repository struct {
	// Tags lists all tags, in any order.
	Tags []Tag

	// CategoryOf says what kind of artifact a manifest is. It is called only where that matters, because it may have to
	// read the manifest. If it fails, the manifest's tags are kept.
	CategoryOf func(digest.Digest) (inspect.Category, error)
	// IsInIndex reports whether an index lists an image. It is called only if a rule keeps aliases.
	IsInIndex func(digest.Digest) bool
	// UsedIn returns where a tag's image is running, or "" if the image isn't in use.
	UsedIn func(Tag) string
}

// Decision says what happens to one tag.
type Decision struct {
	Keep bool
	// Unselected is true for a tag that is kept because no rule applies to it.
	Unselected bool
	// HoldsPlace is true if the tag's image is one of the newest images or highest versions that a rule counts. Other
	// tags are deleted because of such tags, so Decide needs only these to confirm a deletion.
	HoldsPlace bool
	// Reason explains the decision to users.
	Reason string
}

func keep(reason string) Decision { return Decision{Keep: true, Reason: reason} }

// Decide applies a policy to a repository, and returns a decision for each of repo.Tags, in the same order. A tag is
// deleted if a rule selects it, unless any rule keeps it, or it is immutable, in use, just restored or an attachment.
// A tag that begins with sha256- must be selected by a pattern that does so too.
func Decide(repo Repository, policy fsm.Policy) []Decision {
	inherited := prepareInherited(repo, policy)
	rules := prepareRules(repo, policy, inherited)
	restored := restoredImages(repo.Tags, policy)
	decisions := make([]Decision, len(repo.Tags))
	reasons := make(Interner[string])

	// The rules count the images that they see, so they must see the newest first.
	for _, i := range newestFirst(repo.Tags) {
		tag := repo.Tags[i]
		byInherited := inherited.decide(tag)

		switch {
		case !policy.HasRetention():
			decisions[i] = keep("no policy deletes tags here")
		case inspect.IsAttachmentTag(tag.Tag):
			decisions[i] = keep("deleted only with the image that it is attached to")
		case isShieldedFromAll(tag.Tag, rules):
			decisions[i] = keep("deleted only by a rule for tags that begin with " + digestPrefix)
		case policy.IsImmutable(tag.Tag):
			// Otherwise, anyone could free such a tag for reuse by pushing enough newer images.
			decisions[i] = keep("immutable")
		case byInherited.Keep:
			decisions[i] = byInherited
		case tag.isJustRestored(policy):
			decisions[i] = Decision{Keep: true, Unselected: true, Reason: "restored or rolled back within the undo period"}
		default:
			decisions[i] = spareIfNeeded(repo, policy, tag, applyRules(repo, rules, tag))
		}

		// A restored tag isn't counted, so it can't win a place for the other tags of its image, as it did before.
		if other := restored[tag.Digest]; other != "" && !decisions[i].Keep {
			decisions[i] = Decision{Keep: true, Unselected: true, Reason: "the same image as the restored tag " + string(other)}
		}

		decisions[i].Reason = reasons.Intern(decisions[i].Reason)
	}

	for i, tag := range repo.Tags {
		givesPlace := func(rule *ruleEvaluator) bool { return rule.givesPlaceTo(tag.Digest) }
		decisions[i].HoldsPlace = slices.ContainsFunc(rules, givesPlace)
	}
	return decisions
}

// restoredImages returns a tag that was just restored for each image that has one.
func restoredImages(tags []Tag, policy fsm.Policy) map[digest.Digest]oci.Tag {
	restored := make(map[digest.Digest]oci.Tag)
	for _, tag := range tags {
		if tag.isJustRestored(policy) {
			restored[tag.Digest] = max(restored[tag.Digest], tag.Tag) // The reason mustn't depend on the tags' order.
		}
	}
	return restored
}

// newestFirst returns the positions of the tags, beginning with the most recently pushed one.
func newestFirst(tags []Tag) []int {
	order := make([]int, len(tags))
	for i := range order {
		order[i] = i
	}

	slices.SortFunc(order, func(a, b int) int { return tags[a].CompareByAge(tags[b]) })
	return order
}

func prepareRules(repo Repository, policy fsm.Policy, inherited inheritedRules) []*ruleEvaluator {
	isProtected := func(tag Tag) bool { return policy.IsImmutable(tag.Tag) || inherited.decide(tag).Keep }
	keepsVersions := func(rule fsm.RetentionRule) bool { return rule.KeepVersions > 0 }

	var versions map[inspect.Category][]versionedTag
	if slices.ContainsFunc(policy.RetentionRules(), keepsVersions) {
		versions = rankVersions(repo, policy)
	}

	var rules []*ruleEvaluator
	for _, rule := range policy.RetentionRules() {
		evaluator := newRuleEvaluator(rule, versions)
		if rule.KeepAliases {
			evaluator.findImages(repo.Tags, isProtected)
		}

		rules = append(rules, evaluator)
	}

	return rules
}

// applyRules combines the verdicts of all rules on a tag.
func applyRules(repo Repository, rules []*ruleEvaluator, tag Tag) Decision {
	// Every rule must see the tag, even if another has kept it, so that the order of the rules doesn't affect the counts.
	var toKeep, toDelete []string
	for _, rule := range rules {
		isSelected := rule.Tags.Match(string(tag.Tag))
		if !isSelected && !rule.selectedImages[tag.Digest] {
			continue
		}

		if isShielded(tag.Tag, rule.RetentionRule) {
			if keeps, why := rule.keepsUncounted(tag); keeps && isSelected {
				toKeep = append(toKeep, why+rule.scope)
			}
			continue
		}

		var category inspect.Category
		if rule.counts(tag.Tag) {
			var err error
			if category, err = repo.CategoryOf(tag.Digest); err != nil {
				return keep("its manifest can't be read")
			}
		}

		if keeps, why := rule.decideWithAliases(tag, category); keeps {
			toKeep = append(toKeep, why+rule.scope)
		} else if isSelected {
			toDelete = append(toDelete, why+rule.scope)
		}
	}

	switch {
	case len(toKeep) > 0:
		return keep(toKeep[0])
	case len(toDelete) == 0:
		return Decision{Keep: true, Unselected: true, Reason: "no rule selects it"}
	default:
		return Decision{Reason: strings.Join(toDelete, "; ")}
	}
}

// spareIfNeeded overrules the deletion of a tag whose image is in use, or is kept as a platform.
func spareIfNeeded(repo Repository, policy fsm.Policy, tag Tag, decision Decision) Decision {
	if decision.Keep {
		return decision
	}

	if keepsAsPlatform(repo, policy, tag.Digest) {
		return keep("a platform of another image")
	}

	if place := repo.UsedIn(tag); place != "" {
		return keep("in use in " + place)
	}
	return decision
}

// keepsAsPlatform reports whether an image keeps its tags because an index lists it, and a rule keeps aliases.
func keepsAsPlatform(repo Repository, policy fsm.Policy, image digest.Digest) bool {
	keepsAliases := func(rule fsm.RetentionRule) bool { return rule.KeepAliases }
	return slices.ContainsFunc(policy.RetentionRules(), keepsAliases) && repo.IsInIndex(image)
}
