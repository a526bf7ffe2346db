package images

import (
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// BindingRules returns a policy whose Immutable field holds the patterns of the tags that the caller may not remove
// from a repository. It fails only if the state can't be read.
func BindingRules(state *fsm.State, caller propose.Caller, repo oci.Repo) (fsm.Policy, error) {
	applied, _, err := state.PoliciesOf(repo)

	var binding fsm.Policy
	for _, policy := range applied {
		if len(policy.Immutable) > 0 && !caller.Permissions.MayOverride(policy.Namespace, repo) {
			binding.Immutable = append(binding.Immutable, policy.Immutable...)
		}
	}
	return binding, err
}

// restrict wraps a tenant's deletion, purge or rename in fsm.Restricted, and returns other commands unchanged. It also
// checks the restrictions against the local state, so that a preview is refused too.
func (s *shared) restrict(caller propose.Caller, cmd fsm.Command) (fsm.Command, error) {
	repo := fsm.RemovesTagsFrom(cmd)
	if repo == "" || !caller.Permissions.IsTenant() {
		return cmd, nil
	}

	restricted := fsm.Restricted{Command: cmd}

	var err error
	switch c := cmd.(type) {
	case fsm.RenameRepository:
		restricted.FirstEvent, err = s.firstUncheckedEvent(c.To)
	case fsm.DeleteManifest:
		err = s.gate.scans.checkKeepsEvidence(repo, c.Digest)
	case fsm.Purge:
		err = s.gate.scans.checkKeepsEvidence(repo, c.Digest)
	}
	if err != nil {
		return nil, err
	}

	// Without the admin permission, the command isn't forced, and so respects all immutable tags by itself.
	if caller.Permissions.MayAdmin(repo) {
		binding, err := BindingRules(s.state, caller, repo)
		if err != nil {
			return nil, err
		}
		restricted.Immutable = binding.Immutable
	}

	if err := s.state.CheckRestricted(restricted); err != nil {
		return nil, err
	}
	return restricted, nil
}

// firstUncheckedEvent returns the number of the next event if a new name reserves tags for signed or scanned images,
// and otherwise 0. A tag that is set while the Gate checks the existing ones must not slip through with them.
func (s *shared) firstUncheckedEvent(newName oci.Repo) (uint64, error) {
	applied, rules, err := s.state.PoliciesOf(newName)
	if err != nil || len(rules.SignedTags)+len(fsm.ScanGatesOf(applied)) == 0 {
		return 0, err
	}

	_, stored, err := s.state.Events(0, 0)
	return stored.Last + 1, err
}
