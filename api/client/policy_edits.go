package client

import (
	"github.com/dustin/go-humanize/english"

	"pier/internal/model"
)

// maxPolicyEditsRequest is the size limit of a PolicyEdits in bytes. It suffices for the largest file of `pier apply`.
const maxPolicyEditsRequest = 4 << 20

// ErrSeveralPolicies refuses to change several policies together while an upgrade can still be rolled back. It matches
// model.ErrNeedsUpgrade.
var ErrSeveralPolicies error = &model.UnavailableError{
	Reason: "several policies can change together only once the upgrade is finalized; " +
		"upgrade all nodes and run `pier cluster finalize`, or change one policy at a time",
	Err: model.ErrNeedsUpgrade,
}

// PolicyEdit changes a policy like `/policy/set`, or removes it.
type PolicyEdit struct {
	Policy
	// Remove removes the policy. The edit must then have no rules.
	Remove bool `json:"remove,omitempty"`
}

// PolicyEdits changes several policies together.
type PolicyEdits struct {
	// Edits lists up to 5,000 changes. They must have the same namespace, and different patterns.
	Edits []PolicyEdit `json:"edits"`
}

func (e PolicyEdits) target() string { return english.Plural(len(e.Edits), "policy", "policies") }

// PolicyEditsTest asks what several changes of policies would do together.
type PolicyEditsTest struct {
	PolicyEdits
	// NewSigners names the signers that will be added first. No image counts as signed by them.
	NewSigners []string `json:"new_signers,omitempty"`
	// NewAccounts names the accounts that will be added first.
	NewAccounts []string `json:"new_accounts,omitempty"`
	// WithoutLists names in-use lists to disregard, as if they had been removed.
	WithoutLists []string `json:"without_lists,omitempty"`
}

// PolicyPreview says what one of several edits would do, together with the others.
type PolicyPreview struct {
	// Refusal says why the edit is invalid. It is omitted for a valid edit.
	Refusal string `json:"refusal,omitempty"`
	// Effect covers the repositories of the policy, apart from those of a more specific policy that changes too. It
	// counts the tags, but doesn't list them.
	Effect PolicyEffect `json:"effect,omitzero"`
}

var (
	// EditPolicies makes all the changes or none of them. The audit log gets an entry for each.
	EditPolicies = Call[PolicyEdits, None]{
		Path: "/policies/edit", Stability: Internal, Right: MayManage, Target: PolicyEdits.target,
		MaxBytes: maxPolicyEditsRequest,
	}

	// TestPolicyEdits previews `/policies/edit` without changing anything. The response has an entry for each edit.
	TestPolicyEdits = Call[PolicyEditsTest, []PolicyPreview]{
		Path: "/policies/test", Stability: Internal, Right: MayManage, Target: PolicyEditsTest.target,
		MaxBytes: maxPolicyEditsRequest, Audit: AuditLocally,
	}
)
