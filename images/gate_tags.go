package images

import (
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/limits"
	"pier/internal/oci"
)

// maxInspections is how often a command is inspected if its policies keep changing.
const maxInspections = 3

// addition describes the manifest and the tags that a command adds. A rename has only the new name of its repository.
type addition struct {
	repo     oci.Repo
	body     []byte
	changes  []fsm.RestoreManifest
	isRename bool
}

// additionOf fails for a command that it has no case for, because the tags of that command would go unchecked.
func additionOf(cmd fsm.Command) (addition, error) {
	switch c := cmd.(type) {
	case fsm.PutManifest:
		return additionOf(fsm.RestoreManifest{Repo: c.Repo, Digest: c.Digest, Tags: c.Tags, Body: c.Body})
	case fsm.ImportManifest:
		return additionOf(c.Put)
	case fsm.CopyManifest:
		return additionOf(c.Put)
	case fsm.Attach:
		return additionOf(c.Put)
	case fsm.AttachResult:
		return additionOf(c.Attach)
	case fsm.UndeleteManifest:
		return additionOf(c.Restore)
	case fsm.RestoreManifest:
		return addition{repo: c.Repo, body: c.Body, changes: []fsm.RestoreManifest{c}}, nil
	case fsm.UndeleteTags:
		return addition{repo: c.Repo, changes: c.Restores()}, nil
	case fsm.RenameRepository:
		return addition{repo: c.To, isRename: true}, nil
	case fsm.LinkBlob, fsm.MountBlob, fsm.CopyBlob, fsm.LinkAttachmentBlob:
		return addition{}, nil
	case fsm.RestoreRepository:
		return addition{}, nil // Tags in the trash can't be inspected, so checkRestoredRepository decides.
	}
	return addition{}, noRulesFor(cmd)
}

// tagRules holds the policies that reserve tags for signed or scanned images.
type tagRules struct {
	signers fsm.SignerRule
	gates   []fsm.ScanGate
}

// tagRulesFor returns the rules of the addition's repository, or nil if none of them concerns the addition.
func (g *Gate) tagRulesFor(added addition) (*tagRules, error) {
	if added.repo == "" {
		return nil, nil
	}

	signers, err := g.state.SignerRule(added.repo)
	if err != nil {
		return nil, err
	}

	gates, err := g.state.ScanGates(added.repo)
	if err != nil {
		return nil, err
	}

	rules := &tagRules{signers: signers, gates: gates}
	if added.isRename || slices.ContainsFunc(added.changes, rules.concern) {
		return rules, nil
	}
	return nil, nil
}

func (r *tagRules) concern(change fsm.RestoreManifest) bool {
	isGated := func(gate fsm.ScanGate) bool { return slices.ContainsFunc(change.Tags, gate.Protects) }
	mayBlockTag := change.Replace && len(r.signers.Signers) > 0

	return mayBlockTag || slices.ContainsFunc(change.Tags, r.signers.Protects) || slices.ContainsFunc(r.gates, isGated)
}

// currentTagRules is like tagRulesFor, but catches up with the cluster if there are rules. A signature, a report or a
// looser policy may have just arrived through another node.
func (g *Gate) currentTagRules(ctx context.Context, caller propose.Caller, added addition) (*tagRules, error) {
	if rules, err := g.tagRulesFor(added); rules == nil {
		return nil, err
	}
	if err := g.log.WaitLatest(ctx, caller); err != nil {
		return nil, err
	}
	return g.tagRulesFor(added)
}

// CheckTags returns the error with which ProposeContent would refuse a command because of a signed or scanned tag. It
// changes nothing. A pull-through cache needs it, because it serves a tag's new image before it moves the stored tag.
func (g *Gate) CheckTags(ctx context.Context, caller propose.Caller, cmd fsm.Command) error {
	added, err := additionOf(cmd)
	if err != nil {
		return err
	}

	rules, err := g.currentTagRules(ctx, caller, added)
	if err != nil {
		return err
	}
	return g.inspect(ctx, caller, cmd, added, rules)
}

// inspect checks the signatures and scans of the images that a command tags. Only a stored image can pass a scan gate.
func (g *Gate) inspect(
	ctx context.Context, caller propose.Caller, cmd fsm.Command, added addition, rules *tagRules,
) error {
	if rules == nil {
		return nil
	}

	// Don't advise a scan or a signature if another rule would still refuse the command.
	if err := g.checkRules(ctx, caller, cmd); err != nil {
		return err
	}

	ctx, turn, err := g.awaitInspection(ctx, caller)
	if err != nil {
		return err
	}
	defer caller.EndTurn(turn)

	if rename, ok := cmd.(fsm.RenameRepository); ok {
		return g.inspectRename(ctx, caller, rename)
	}

	for _, change := range added.changes {
		ctx := inspect.WithBudget(ctx)
		if err := g.signatures.checkTags(ctx, caller, change, rules.signers); err != nil {
			return err
		}
		if err := g.scans.checkTags(ctx, change, rules.gates); err != nil {
			return err
		}
	}
	return nil
}

// awaitInspection waits for the caller's turn to inspect images, and returns the context for reading their reports. An
// inspection that holds little memory gives up its turn while it queues for large reports, so that others can pass it.
func (g *Gate) awaitInspection(ctx context.Context, caller propose.Caller) (context.Context, *limits.Permit, error) {
	const littleMemory = 512 << 10

	turn, err := g.inspections.Acquire(ctx, caller.Source, 1, nil)
	if err != nil {
		return nil, nil, err
	}

	stepAside := func(held int64) {
		if held <= littleMemory {
			turn.Release()
		}
	}
	return report.WithClient(ctx, report.Client{Name: caller.Source, StepAside: stepAside}), turn, nil
}

func (g *Gate) inspectRename(ctx context.Context, caller propose.Caller, cmd fsm.RenameRepository) error {
	if err := g.scans.checkAllTags(ctx, cmd.Repo, cmd.To); err != nil {
		return err
	}

	rule, isNew, err := g.signedTagsRule(cmd.Repo, cmd.To)
	if err != nil || !isNew {
		return err
	}
	return g.signatures.checkAllTags(ctx, caller, cmd.Repo, cmd.To, rule)
}

// lacksEvidence reports whether a tag was refused because of its image's scans or signatures. Such an image is stored
// without the tag, because nobody could scan or sign it otherwise.
func lacksEvidence(err error) bool {
	_, isUnscanned := errors.AsType[*ScanGateError](err)
	_, isUnsigned := errors.AsType[*UnsignedError](err)
	return isUnscanned || isUnsigned
}
