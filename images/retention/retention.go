package retention

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

const reasonUnselected = "no rule selects it"

// maxExaminedIndexes bounds the search for an index that lists an image.
const maxExaminedIndexes = 100

// Evaluator decides which tags of one repository a retention policy keeps. Create one with NewEvaluator, and then
// call Keeps for each tag. It isn't safe for concurrent use.
type Evaluator struct {
	// UsedIn, if it is set, returns where a tag's image is running, or "" if the image isn't in use. A tag that is in use
	// is kept regardless of the policy.
	UsedIn func(fsm.TagInfo) string

	policy fsm.Policy
	rules  []*ruleEvaluator
	// cacheRules applies the same rules to build caches, so that a cache never takes the place of an image.
	cacheRules []*ruleEvaluator
	isCache    cacheCheck
	// isInIndex reports whether an index lists an image. It is set only if a rule keeps aliases.
	isInIndex func(digest.Digest) bool

	// kept maps each image to the highest of its version tags that Keeps has kept.
	kept map[digest.Digest]versionedTag
	// deleted is the highest version tag that Keeps has rejected.
	deleted versionedTag
}

// cacheCheck reports whether a manifest is a build cache. It reads the manifest, so it is called only where it matters.
type cacheCheck func(digest.Digest) (bool, error)

// versionedTag is a tag whose name is a version number, together with the parsed version.
type versionedTag struct {
	fsm.TagAt
	version oci.Version
}

// isAbove reports whether t has a higher version than other. It is always true if other is the zero value.
func (t versionedTag) isAbove(other versionedTag) bool {
	return other.Tag == "" || t.version.Compare(other.version) > 0
}

// NewEvaluator prepares to evaluate a policy's retention rules against the tags of a repository. It fails only if the
// state can't be read.
func NewEvaluator(state *fsm.State, name oci.Repo, policy fsm.Policy) (*Evaluator, error) {
	keepsAliases := slices.ContainsFunc(policy.Retention, func(rule fsm.RetentionRule) bool { return rule.KeepAliases })

	var tags []fsm.TagAt
	if keepsAliases || keepsVersions(policy) {
		err := state.EachTag(name, func(tag fsm.TagAt) {
			if _, isVersion := oci.ParseVersion(tag.Tag); isVersion || keepsAliases {
				tags = append(tags, tag)
			}
		})
		if err != nil {
			return nil, err
		}
	}

	manifests := inspect.NewReader(state, nil)
	isCache := func(d digest.Digest) (bool, error) { return manifests.IsBuildCache(name, d) }

	r := newEvaluator(policy, tags, isCache)
	if keepsAliases {
		r.isInIndex = func(d digest.Digest) bool {
			indexes, err := state.IndexesOf(name, d, maxExaminedIndexes)
			return len(indexes) > 0 || err != nil
		}
	}
	return r, nil
}

// newEvaluator prepares each of the policy's rules, given the version tags of a repository, or all its tags if a rule
// keeps aliases.
func newEvaluator(policy fsm.Policy, tags []fsm.TagAt, isCache cacheCheck) *Evaluator {
	r := &Evaluator{policy: policy, isCache: isCache, kept: make(map[digest.Digest]versionedTag)}

	var imageVersions, cacheVersions []versionedTag
	if keepsVersions(policy) {
		for _, tag := range sortByVersion(tags) {
			if r.isImage(tag.Digest) {
				imageVersions = append(imageVersions, tag)
			} else {
				cacheVersions = append(cacheVersions, tag)
			}
		}
	}

	for _, rule := range policy.RetentionRules() {
		images := newRuleEvaluator(rule, "image", imageVersions)
		caches := newRuleEvaluator(rule, "build cache", cacheVersions)
		if rule.KeepAliases {
			images.findImages(policy, tags)
			caches.keptFor = images.keptFor
		}

		r.rules = append(r.rules, images)
		r.cacheRules = append(r.cacheRules, caches)
	}

	return r
}

func keepsVersions(policy fsm.Policy) bool {
	return slices.ContainsFunc(policy.RetentionRules(), func(rule fsm.RetentionRule) bool { return rule.KeepVersions > 0 })
}

// isImage reports whether a manifest is known not to be a build cache.
func (r *Evaluator) isImage(d digest.Digest) bool {
	isCache, err := r.isCache(d)
	return err == nil && !isCache
}

// sortByVersion returns the tags that are version numbers, highest first.
func sortByVersion(tags []fsm.TagAt) []versionedTag {
	var versions []versionedTag
	for _, tag := range tags {
		if version, ok := oci.ParseVersion(tag.Tag); ok {
			versions = append(versions, versionedTag{TagAt: tag, version: version})
		}
	}

	slices.SortStableFunc(versions, func(a, b versionedTag) int { return b.version.Compare(a.version) })
	return versions
}

// Keeps reports whether the policy keeps a tag, and gives a reason that can be shown to users. It counts the images
// that it sees, so it must be called for every tag of the repository, newest first.
func (r *Evaluator) Keeps(info fsm.TagInfo) (keep bool, reason string) {
	keep, reason = r.decide(info)
	if !keep && r.UsedIn != nil {
		if place := r.UsedIn(info); place != "" {
			keep = true
			reason = "in use in " + place
		}
	}

	// It is no inversion if a rule for 2.* deletes some of its tags, and leaves 1.0 alone.
	if version, isVersion := oci.ParseVersion(info.Tag); isVersion && reason != reasonUnselected {
		tag := versionedTag{TagAt: fsm.TagAt{Tag: info.Tag, Digest: info.Digest}, version: version}
		switch {
		case keep && tag.isAbove(r.kept[tag.Digest]):
			r.kept[tag.Digest] = tag
		case !keep && tag.isAbove(r.deleted) && r.isImage(tag.Digest):
			r.deleted = tag
		}
	}

	return keep, reason
}

// Inversion reports whether the policy deletes a version while it keeps a lower one. That can happen with time-based
// rules if old versions were pushed last. Inversion returns the highest deleted version and the next lower version that
// is kept. Call it after all tags have been passed to Keeps.
func (r *Evaluator) Inversion() (deleted, kept oci.Tag, found bool) {
	if r.deleted.Tag == "" {
		return "", "", false
	}

	var closest versionedTag
	for _, tag := range r.kept {
		isComparable := tag.version.IsBare == r.deleted.version.IsBare
		if !isComparable || !r.deleted.isAbove(tag) || !r.isImage(tag.Digest) {
			continue
		}

		// Ties are broken by name, so that the result doesn't depend on the map's iteration order.
		if tag.isAbove(closest) || (!closest.isAbove(tag) && tag.Tag < closest.Tag) {
			closest = tag
		}
	}

	return r.deleted.Tag, closest.Tag, closest.Tag != ""
}

// decide applies the policy's rules to a tag.
func (r *Evaluator) decide(info fsm.TagInfo) (keep bool, reason string) {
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

	// Every rule must see the tag, even if another has kept it, so that the order of the rules doesn't affect the counts.
	var toKeep, toDelete []string
	for i, rule := range r.rules {
		isSelected := rule.Tags.Match(string(info.Tag))
		if !isSelected && !rule.selectedImages[info.Digest] {
			continue
		}

		if rule.counts(info.Tag) {
			isCache, err := r.isCache(info.Digest)
			if err != nil {
				return true, "its manifest can't be read"
			}
			if isCache {
				rule = r.cacheRules[i]
			}
		}

		if keeps, why := rule.decideWithAliases(info); keeps {
			toKeep = append(toKeep, why+rule.scope)
		} else if isSelected {
			toDelete = append(toDelete, why+rule.scope)
		}
	}

	switch {
	case len(toKeep) > 0:
		return true, toKeep[0]
	case len(toDelete) == 0:
		return true, reasonUnselected
	case r.isInIndex != nil && r.isInIndex(info.Digest):
		return true, "a platform of another image"
	}
	return false, strings.Join(toDelete, "; ")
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
