package retention

import (
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
)

// Repository is what retention needs to know about a repository.
type Repository struct {
	// Tags lists all tags, in any order.
	Tags []Tag

	// IsBuildCache reports whether a manifest is a build cache. It is called only where that matters, because it may have
	// to read the manifest. If it fails, the manifest's tags are kept.
	IsBuildCache func(digest.Digest) (bool, error)
	// IsInIndex reports whether an index lists an image. It is called only if a rule keeps aliases.
	IsInIndex func(digest.Digest) bool
	// UsedIn returns where a tag's image is running, or "" if the image isn't in use.
	UsedIn func(Tag) string
}

// isImage reports whether a manifest is known not to be a build cache.
func (r Repository) isImage(d digest.Digest) bool {
	isCache, err := r.IsBuildCache(d)
	return err == nil && !isCache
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
// deleted if a rule selects it, unless any rule keeps it, or it is immutable, in use or an attachment. A tag
// that begins with sha256- must be selected by a pattern that does so too.
func Decide(repo Repository, policy fsm.Policy) []Decision {
	rules := prepareRules(repo, policy)
	decisions := make([]Decision, len(repo.Tags))
	reasons := make(Interner[string])

	// The rules count the images that they see, so they must see the newest first.
	for _, i := range newestFirst(repo.Tags) {
		tag := repo.Tags[i]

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
		default:
			decisions[i] = spareIfNeeded(repo, policy, tag, applyRules(repo, rules, tag))
		}

		decisions[i].Reason = reasons.Intern(decisions[i].Reason)
	}

	for i, tag := range repo.Tags {
		decisions[i].HoldsPlace = slices.ContainsFunc(rules, func(rule splitRule) bool {
			return rule.images.givesPlaceTo(tag.Digest) || rule.caches.givesPlaceTo(tag.Digest)
		})
	}
	return decisions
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

// splitRule applies one rule to images and to build caches separately, so that a cache never takes an image's place.
type splitRule struct{ images, caches *ruleEvaluator }

func prepareRules(repo Repository, policy fsm.Policy) []splitRule {
	keepsVersions := func(rule fsm.RetentionRule) bool { return rule.KeepVersions > 0 }

	var imageVersions, cacheVersions []versionedTag
	if slices.ContainsFunc(policy.RetentionRules(), keepsVersions) {
		versions := sortByVersion(repo.Tags)

		imageVersions = versions[:0] // Most tags are images, so their list reuses the memory.
		for _, tag := range versions {
			if repo.isImage(tag.Digest) {
				imageVersions = append(imageVersions, tag)
			} else {
				cacheVersions = append(cacheVersions, tag)
			}
		}
	}

	var rules []splitRule
	for _, rule := range policy.RetentionRules() {
		images := newRuleEvaluator(rule, "image", imageVersions)
		caches := newRuleEvaluator(rule, "build cache", cacheVersions)
		if rule.KeepAliases {
			images.findImages(policy, repo.Tags)
			caches.keptFor = images.keptFor
		}

		rules = append(rules, splitRule{images: images, caches: caches})
	}

	return rules
}

// applyRules combines the verdicts of all rules on a tag.
func applyRules(repo Repository, rules []splitRule, tag Tag) Decision {
	// Every rule must see the tag, even if another has kept it, so that the order of the rules doesn't affect the counts.
	var toKeep, toDelete []string
	for _, split := range rules {
		rule := split.images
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

		if rule.counts(tag.Tag) {
			isCache, err := repo.IsBuildCache(tag.Digest)
			if err != nil {
				return keep("its manifest can't be read")
			}
			if isCache {
				rule = split.caches
			}
		}

		if keeps, why := rule.decideWithAliases(tag); keeps {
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
