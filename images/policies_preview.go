package images

import (
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/retention"
	"pier/internal/oci"
)

// maxForecastExamples limits each list in a Forecast.
const maxForecastExamples = 1000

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
	fsm.TagInfo
	Repo   oci.Repo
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

// Forecast predicts what would happen if policy replaced the stored policy with the same pattern. It examines only the
// repositories that the viewer may pull. Unless detailed is set, it skips repositories without retention rules or
// signers. If the state can't be read or ctx ends, it may return an error together with a partial result.
// The in-use lists named in withoutLists are disregarded.
func (i *Images) Forecast(
	ctx context.Context, viewer Viewer, policy fsm.Policy, detailed bool, withoutLists ...string,
) (Forecast, error) {
	state := i.Catalog.state
	lists, err := InUseLists(state)
	if err != nil {
		return Forecast{}, err
	}
	lists = slices.DeleteFunc(lists, func(list InUseList) bool { return slices.Contains(withoutLists, list.Name) })

	f := forecaster{state: state, signatures: i.Signatures, lists: lists, policy: policy, detailed: detailed}
	err = viewer.EachRepository(ctx, policy.Pattern, "", func(repo oci.Repo) (bool, error) {
		err := f.addRepository(ctx, repo)
		if errors.Is(err, fsm.ErrNameUnknown) {
			return true, nil // The repository was deleted in the meantime.
		}
		return !f.Incomplete, err
	})
	return f.Forecast, err
}

// forecaster builds one Forecast.
type forecaster struct {
	Forecast

	state      *fsm.State
	signatures *Signatures
	lists      []InUseList
	policy     fsm.Policy
	detailed   bool
}

func (f *forecaster) addRepository(ctx context.Context, repo oci.Repo) error {
	policies, rules, err := f.state.PoliciesWith(f.policy, string(repo))
	if err != nil {
		return err
	}

	affectsTags := rules.HasRetention() || len(rules.Signers) > 0
	if !affectsTags && !f.detailed {
		return nil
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
		f.addDecision(repo, tag, decisions[i])

		if f.detailed && !decisions[i].Keep && !stored.decisions[i].Keep {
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

// baseline is what the stored rules do in a repository. A forecast compares the new policy with it.
type baseline struct {
	decisions []retention.Decision
	signers   fsm.SignerRule
}

// storedRules applies the rules that a repository has now. The result is empty unless the forecast is detailed.
func (f *forecaster) storedRules(repo oci.Repo, contents retention.Repository) (baseline, error) {
	if !f.detailed {
		return baseline{}, nil
	}

	policies, rules, err := f.state.PoliciesOf(repo)
	if err != nil {
		return baseline{}, err
	}
	return baseline{decisions: retention.Decide(contents, rules), signers: fsm.SignerRuleOf(policies)}, nil
}

func (f *forecaster) addDecision(repo oci.Repo, tag fsm.TagInfo, decision retention.Decision) {
	f.Tags++
	withSameOutcome := f.Tags - f.Deletes
	if !decision.Keep {
		f.Deletes++
		withSameOutcome = f.Deletes
	}

	if f.detailed && withSameOutcome <= maxForecastExamples {
		f.Decisions = append(f.Decisions, Decision{TagInfo: tag, Repo: repo, Keep: decision.Keep, Reason: decision.Reason})
	}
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
