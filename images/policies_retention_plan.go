package images

import (
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/retention"
	"pier/internal/oci"
)

// These errors stop a deletion whose grounds have changed since it was planned.
var (
	errPolicyChanged = errors.New("the retention policy has changed")
	errNeededAgain   = errors.New("something that was about to be deleted is needed again")
)

// retentionPlan lists the tags that a repository's rules didn't keep when all its tags were read. In a large repository
// or after a pause, that can be minutes before their deletion, so the plan also has what it takes to decide again.
type retentionPlan struct {
	repo    oci.Repo
	rules   fsm.Policy
	expired []retention.Tag

	// holders are the tags that have pushed the expired ones out; see retention.Decision.HoldsPlace.
	holders []oci.Tag
	// newestRank is the rank of the most recently pushed tag.
	newestRank string
	// categoryOf remembers the manifests that the plan has decoded, which can have megabytes each.
	categoryOf func(digest.Digest) (inspect.Category, error)
}

// planRetention applies rules to the result of ReadForRetention. The plan takes over the memory of contents.Tags.
func planRetention(repo oci.Repo, rules fsm.Policy, contents retention.Repository) retentionPlan {
	plan := retentionPlan{repo: repo, rules: rules, expired: contents.Tags[:0], categoryOf: contents.CategoryOf}
	if len(contents.Tags) > 0 {
		plan.newestRank = string(contents.Tags[0].Rank[:])
	}

	for i, decision := range retention.Decide(contents, rules) {
		tag := contents.Tags[i]
		if !decision.Keep {
			plan.expired = append(plan.expired, tag)
		} else if decision.HoldsPlace {
			plan.holders = append(plan.holders, tag.Tag)
		}
	}
	return plan
}

// stillExpired decides again on a batch of expired tags, with the current state and in-use lists. It returns those that
// the rules still don't keep, and that haven't been pushed again. It returns errPolicyChanged if the rules differ.
//
// Reading all tags for each batch would take too long. Apart from the batch itself, only the holders and the tags that
// were pushed since the plan can change the decision.
func (p retentionPlan) stillExpired(
	ctx context.Context, state *fsm.State, batch []retention.Tag,
) ([]retention.Tag, error) {
	_, rules, err := state.PoliciesOf(p.repo)
	if err != nil {
		return nil, err
	}
	if !reflect.DeepEqual(rules, p.rules) {
		return nil, errPolicyChanged
	}

	tags, err := p.readAgain(state, batch)
	if err != nil {
		return nil, err
	}

	lists, err := InUseLists(state)
	if err != nil {
		return nil, err
	}

	contents, err := describeForRetention(ctx, state, lists, p.repo, tags)
	if err != nil {
		return nil, err
	}
	contents.CategoryOf = p.categoryOf

	expiredRanks := make(map[oci.Tag][fsm.RankBytes]byte)
	for i, decision := range retention.Decide(contents, rules) {
		if !decision.Keep {
			expiredRanks[tags[i].Tag] = tags[i].Rank
		}
	}

	isSpared := func(tag retention.Tag) bool {
		rank, isExpired := expiredRanks[tag.Tag]
		return !isExpired || rank != tag.Rank
	}
	return slices.DeleteFunc(slices.Clone(batch), isSpared), ctx.Err()
}

// readAgain returns the tags that were pushed since the plan, and those of the batch and the holders that still exist,
// as they are now. The newest tag comes first.
func (p retentionPlan) readAgain(state *fsm.State, batch []retention.Tag) ([]retention.Tag, error) {
	tags, err := p.pushedSince(state)
	if err != nil {
		return nil, err
	}

	names := make([]oci.Tag, 0, len(batch)+len(p.holders))
	for _, tag := range batch {
		names = append(names, tag.Tag)
	}
	names = append(names, p.holders...)

	tags = slices.Grow(tags, len(names))
	digests := make(retention.Interner[digest.Digest])
	for _, name := range names {
		current, err := state.StatTag(p.repo, name)
		if errors.Is(err, fsm.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return nil, err
		}

		current.Digest = digests.Intern(current.Digest)
		tags = append(tags, retention.NewTag(current))
	}

	slices.SortFunc(tags, retention.Tag.CompareByAge)
	return slices.CompactFunc(tags, func(a, b retention.Tag) bool { return a.CompareByAge(b) == 0 }), nil
}

// pushedSince returns the tags that were pushed since the plan.
func (p retentionPlan) pushedSince(state *fsm.State) ([]retention.Tag, error) {
	const pageSize = 20

	var tags []retention.Tag
	var after string
	for {
		page, next, err := state.TagsByTime(p.repo, after, pageSize)
		if err != nil {
			return nil, err
		}

		for _, tag := range page {
			if tag.Rank >= p.newestRank {
				return tags, nil
			}
			tags = append(tags, retention.NewTag(tag))
		}

		if next == "" {
			return tags, nil
		}
		after = next
	}
}
