package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
)

func (ps policies) explainUntagged(
	_ context.Context, _ *httpguard.Session, in client.AppliedPoliciesRequest,
) (client.UntaggedRule, error) {
	_, rules, err := ps.state.PoliciesOf(oci.Repo(in.Repository))
	if err != nil {
		return client.UntaggedRule{}, err
	}
	return ps.untaggedRule(in.Repository, rules), nil
}

// untaggedRule says what the effective rules of a repository or a policy pattern mean for its untagged images.
func (ps policies) untaggedRule(name string, rules fsm.Policy) client.UntaggedRule {
	if ps.isMirrored(name) {
		return client.UntaggedRule{Mirrored: true}
	}
	return client.UntaggedRule{Period: client.FormatHours(rules.UntaggedHours())}
}

// isMirrored reports whether a repository is mirrored, or whether a new name or a pattern lies below the prefix of an
// upstream.
func (ps policies) isMirrored(name string) bool {
	if _, err := ps.state.RepoInfo(oci.Repo(name)); err == nil {
		isMirrored, _ := ps.state.IsMirrored(oci.Repo(name))
		return isMirrored
	}

	upstream, isCovered := ps.mirror.Upstreams().Covering(oci.Repo(name))
	return isCovered && upstream.As != ""
}

func clientUntaggedLoss(forecast images.UntaggedForecast) client.UntaggedLoss {
	loss := client.UntaggedLoss{Overdue: forecast.Overdue.Count, Later: forecast.Later.Count}

	addExamples := func(group images.UntaggedGroup, isOverdue bool) {
		for _, image := range group.Examples {
			loss.Examples = append(loss.Examples, client.ExpiringImage{
				Repository: string(image.Repo),
				Digest:     image.Digest.String(),
				FormerTag:  string(image.Tag),
				Overdue:    isOverdue,
			})
		}
	}
	addExamples(forecast.Overdue, true)
	addExamples(forecast.Later, false)

	return loss
}
