package images

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/retention"
	"pier/internal/limits"
	"pier/internal/oci"
)

// maxForecastExamples limits each list in a Forecast.
const maxForecastExamples = 1000

// A forecast holds all tags of a repository in memory, so a node's forecasts share a pool with a unit for each tag. A
// larger repository counts as maxTagsOfTeam. Only one of those fits at a time, and it leaves space for small ones.
const (
	maxForecastTags = 150_000
	maxTagsOfTeam   = 100_000
)

// Forecast describes what a policy would do to the tags that exist now.
type Forecast struct {
	// Tags counts the tags that were examined, and Deletes counts how many of them retention would delete.
	Tags    int
	Deletes int
	// Checked counts the tags whose signatures were verified, and Blocks counts how many of them the policy would block
	// from being pulled.
	Checked int
	Blocks  int
	// DeletedAnyway and BlockedAnyway are the parts of Deletes and Blocks that the stored policies cause as well. They
	// are counted only for a detailed forecast.
	DeletedAnyway int
	BlockedAnyway int
	// Incomplete reports that some tags were not examined, because the context ended.
	Incomplete bool

	// Decisions lists up to 1,000 kept tags and 1,000 deleted tags. It is filled in only for a detailed forecast.
	Decisions  []Decision
	Unsigned   []UnsignedTag
	Inversions []Inversion
}

// Decision says whether retention would keep a tag, and why.
type Decision struct {
	Repo oci.Repo
	Tag  oci.Tag
	// Pushed and Pulled are as in fsm.TagInfo.
	Pushed, Pulled time.Time

	Keep   bool
	Reason string
}

// UnsignedTag is a tag whose image lacks a signature that Rule requires.
type UnsignedTag struct {
	Image   Reference
	Verdict Verdict
	Rule    fsm.SignerRule
}

// Inversion reports that retention would delete a version while it keeps a lower one, which is usually a mistake.
type Inversion struct {
	Repo    oci.Repo
	Deleted oci.Tag
	Kept    oci.Tag
}

// Preview asks what one change of a plan does, together with the plan's other changes, whether or not they have been
// made.
type Preview struct {
	Plan   PolicyPlan
	Change PolicyChange
	// Detailed asks for the decisions, and for a comparison with the old rules.
	Detailed bool
	// WithoutLists names the in-use lists to disregard.
	WithoutLists []string
}

func (p Preview) inUseLists(state *fsm.State) ([]InUseList, error) {
	lists, err := InUseLists(state)
	return slices.DeleteFunc(lists, func(list InUseList) bool { return slices.Contains(p.WithoutLists, list.Name) }), err
}

// eachRepository calls visit for the change's repositories that the viewer may pull, until it returns false. It leaves
// out those that belong to a more specific change of the plan, and those that are deleted in the meantime.
func (p Preview) eachRepository(ctx context.Context, viewer Viewer, visit func(oci.Repo) (bool, error)) error {
	own := p.Change.Now.Pattern

	return viewer.EachRepository(ctx, own, "", func(repo oci.Repo) (bool, error) {
		around := p.Plan.changesAround(string(repo))
		if len(around) > 0 && p.Plan.Changes[around[0]].Now.Pattern != own {
			return true, nil
		}

		more, err := visit(repo)
		if IsUnknown(err) {
			return true, nil
		}
		return more, err
	})
}

// Forecast predicts what happens to the existing tags. Unless the preview is detailed, it skips repositories without
// retention rules or signers. If the state can't be read or ctx ends, it may return an error together with a partial
// result.
//
// Forecasts take turns with large repositories, and fail with the errors of limits.Pool.Acquire if that takes too long.
func (i *Images) Forecast(ctx context.Context, viewer Viewer, preview Preview) (Forecast, error) {
	state := i.Catalog.state
	lists, err := preview.inUseLists(state)
	if err != nil {
		return Forecast{}, err
	}

	f := forecaster{
		state:      state,
		signatures: i.Signatures,
		memory:     &i.forecasts,
		lists:      lists,
		plan:       preview.Plan,
		detailed:   preview.Detailed,
	}
	err = preview.eachRepository(ctx, viewer, func(repo oci.Repo) (bool, error) {
		err := f.addRepository(ctx, repo)
		return !f.Incomplete, err
	})
	return f.Forecast, err
}

// forecaster builds one Forecast.
type forecaster struct {
	Forecast

	state      *fsm.State
	signatures *Signatures
	memory     *limits.Pool
	lists      []InUseList
	plan       PolicyPlan
	detailed   bool
}

func (f *forecaster) addRepository(ctx context.Context, repo oci.Repo) error {
	policies, rules, err := f.state.PoliciesWith(f.plan.After, string(repo))
	if err != nil {
		return err
	}

	affectsTags := rules.HasRetention() || len(rules.Signers) > 0
	if !affectsTags && !f.detailed {
		return nil
	}

	permit, err := f.reserveMemory(ctx, repo)
	defer permit.Release()

	f.Incomplete = ctx.Err() != nil
	if f.Incomplete {
		return nil
	}
	if err != nil {
		return err
	}

	contents, err := ReadForRetention(ctx, f.state, f.lists, repo)
	if err != nil && ctx.Err() == nil {
		return err
	}

	stored, err := f.storedRules(repo, contents)
	if err != nil {
		return err
	}

	signerRule := fsm.SignerRuleOf(policies)
	decisions := retention.Decide(contents, rules)

	for i, tag := range contents.Tags {
		if ctx.Err() != nil {
			break
		}

		f.addSignatures(ctx, Reference{Repo: repo, Tag: tag.Tag, Digest: tag.Digest}, signerRule, stored.signers)
		if err := f.addDecision(repo, tag, decisions[i]); err != nil {
			return err
		}

		if f.detailed && !decisions[i].Keep && !stored.keeps[i] {
			f.DeletedAnyway++
		}
	}
	f.Incomplete = ctx.Err() != nil

	deleted, kept, found := retention.FindInversion(contents, decisions)
	if found && len(f.Inversions) < maxForecastExamples {
		f.Inversions = append(f.Inversions, Inversion{Repo: repo, Deleted: deleted, Kept: kept})
	}
	return nil
}

// reserveMemory waits until the node may read the tags of a repository.
func (f *forecaster) reserveMemory(ctx context.Context, repo oci.Repo) (*limits.Permit, error) {
	info, err := f.state.RepoInfo(repo)
	if err != nil {
		return nil, err
	}

	return takeTurn(ctx, f.memory, repo, info.Tags)
}

// takeTurn waits until a forecast may read count tags or images of a repository. The top-level namespaces take turns.
func takeTurn(ctx context.Context, pool *limits.Pool, repo oci.Repo, count uint64) (*limits.Permit, error) {
	team, _, _ := strings.Cut(string(repo), "/")
	return pool.Acquire(ctx, team, int64(count), nil)
}

// baseline is what the stored rules do in a repository. A forecast compares the new policy with it.
type baseline struct {
	keeps   []bool // whether each tag is kept
	signers fsm.SignerRule
}

// storedRules applies a repository's rules from before the plan. The result is empty unless the forecast is detailed.
func (f *forecaster) storedRules(repo oci.Repo, contents retention.Repository) (baseline, error) {
	if !f.detailed {
		return baseline{}, nil
	}

	policies, rules, err := f.state.PoliciesWith(f.plan.Before, string(repo))
	if err != nil {
		return baseline{}, err
	}

	keeps := make([]bool, len(contents.Tags))
	for i, decision := range retention.Decide(contents, rules) {
		keeps[i] = decision.Keep
	}
	return baseline{keeps: keeps, signers: fsm.SignerRuleOf(policies)}, nil
}

func (f *forecaster) addDecision(repo oci.Repo, tag retention.Tag, decision retention.Decision) error {
	f.Tags++
	withSameOutcome := f.Tags - f.Deletes
	if !decision.Keep {
		f.Deletes++
		withSameOutcome = f.Deletes
	}

	if !f.detailed || withSameOutcome > maxForecastExamples {
		return nil
	}

	// The time of the last pull is read only for the tags that are shown. The tag may have been deleted in the meantime.
	info, err := f.state.StatTag(repo, tag.Tag)
	if err != nil && !errors.Is(err, fsm.ErrManifestUnknown) {
		return err
	}

	f.Decisions = append(f.Decisions, Decision{
		Repo:   repo,
		Tag:    tag.Tag,
		Pushed: tag.Pushed(),
		Pulled: info.Pulled,
		Keep:   decision.Keep,
		Reason: decision.Reason,
	})
	return nil
}

func (f *forecaster) addSignatures(ctx context.Context, image Reference, rule, stored fsm.SignerRule) {
	if len(rule.Signers) == 0 || inspect.IsAttachmentTag(image.Tag) {
		return
	}

	// A signature that can't be read now counts as missing.
	verdict, _ := f.signatures.Verify(ctx, image.Repo, image.Digest)
	f.Checked++
	if len(verdict.Missing(rule)) == 0 {
		return
	}

	f.Blocks++
	if len(verdict.Missing(stored)) > 0 {
		f.BlockedAnyway++
	}

	if len(f.Unsigned) < maxForecastExamples {
		f.Unsigned = append(f.Unsigned, UnsignedTag{Image: image, Verdict: verdict, Rule: rule})
	}
}
