package client

// UntaggedRule says how long a repository keeps the images that a push has replaced, or that were pushed by digest.
type UntaggedRule struct {
	// Period is `forever`, or a duration that is at least the undo period. It is omitted if the keep-untagged rule
	// doesn't apply.
	Period string `json:"period,omitempty"`
	// Mirrored is true if the rule doesn't apply because the repository is mirrored.
	Mirrored bool `json:"mirrored,omitempty"`
}

// ExplainUntagged says how long a repository keeps untagged images.
var ExplainUntagged = Call[AppliedPoliciesRequest, UntaggedRule]{
	Path: "/policy/untagged", Stability: Internal, Right: MayPull, Repo: AppliedPoliciesRequest.repo, Read: true,
}

// LimitSince returns the rule's period if that is shorter than the period of an earlier rule, and otherwise "".
func (r UntaggedRule) LimitSince(earlier UntaggedRule) string {
	before, _ := RuleField{Value: &earlier.Period, Traits: Endless}.Hours()
	after, _ := RuleField{Value: &r.Period, Traits: Endless}.Hours()

	if after < before {
		return r.Period
	}
	return ""
}

// PreviewUntaggedLimit returns the RuleChange.UntaggedLimit of renaming or restoring the repository. explain must call
// ExplainUntagged, and PreviewUntaggedLimit returns its errors.
func (r RepositoryRequest) PreviewUntaggedLimit(
	explain func(AppliedPoliciesRequest) (UntaggedRule, error),
) (string, error) {
	if r.To == "" || r.To == r.Repository {
		return "", nil
	}

	before, err := explain(AppliedPoliciesRequest{Repository: r.Repository})
	if err != nil {
		return "", err
	}

	after, err := explain(AppliedPoliciesRequest{Repository: r.To})
	return after.LimitSince(before), err
}

// UntaggedLoss describes the untagged images that a change of a policy removes earlier than the old rules would. It
// leaves out the images that are pinned or in use.
type UntaggedLoss struct {
	// Overdue is the number of images that are already past the new limit. Most of them are removed about a day after
	// the change.
	Overdue int `json:"overdue"`
	// Later is the number of images that are removed once they reach the new limit.
	Later int `json:"later"`
	// Examples lists up to five images of each kind, beginning with the overdue ones.
	Examples []ExpiringImage `json:"examples,omitempty"`
}

// Total returns the number of images.
func (l UntaggedLoss) Total() int { return l.Overdue + l.Later }

// ExpiringImage is an untagged image that a change of a policy removes earlier.
type ExpiringImage struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest identifies the image.
	Digest string `json:"digest"`
	// FormerTag is the image's last tag. It is omitted if the image had none.
	FormerTag string `json:"former_tag,omitempty"`
	// Overdue is true if the image is already past the new limit.
	Overdue bool `json:"overdue,omitempty"`
}
