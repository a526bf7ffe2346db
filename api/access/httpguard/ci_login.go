package httpguard

import (
	"context"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
)

// RuleResult is the outcome of checking an ID token against one trust rule. Err is nil if the rule accepts the token.
type RuleResult struct {
	Rule   sso.Rule
	Err    error
	claims sso.Claims
}

// CheckRules checks an ID token against every trust rule that names the token's issuer, and returns one result per
// rule. Only the rules for which applies is true are checked. The issuer is contacted only if some rule applies.
func (a *authenticator) CheckRules(
	ctx context.Context, snap *Snapshot, token string, applies func(sso.Rule) bool,
) []RuleResult {
	issuer, ok := sso.IssuerOf(token)
	if !ok {
		return nil
	}

	// Several rules may share the same issuer settings, in which case the token is verified only once.
	verified := map[sso.Issuer]RuleResult{}

	var results []RuleResult
	for _, rule := range snap.Rules {
		if rule.Issuer != issuer || !applies(rule) {
			continue
		}

		if rule.Suspended != nil {
			rejection := &sso.RejectedError{Reason: rule.Suspended.Error()}
			results = append(results, RuleResult{Rule: rule, Err: rejection})
			continue
		}

		result, ok := verified[rule.TokenIssuer()]
		if !ok {
			result.claims, result.Err = a.verifyIDToken(ctx, rule.TokenIssuer(), token)
			verified[rule.TokenIssuer()] = result
		}

		result.Rule = rule
		if result.Err == nil {
			result.Err = rule.Admits(result.claims)
		}
		results = append(results, result)
	}

	return results
}

// byJob authenticates a CI job by its ID token, and returns the robot that the job acts as. known is false if no trust
// rule applies to the token's issuer and the given robot name.
func (a *authenticator) byJob(
	ctx context.Context, snap *Snapshot, robot, token string,
) (caller auth.Caller, known bool, err error) {
	// A namespace's rule applies only to jobs that name its robot. Otherwise an owner could write a rule that matches
	// other people's tokens, and so capture their logins or make them ambiguous.
	results := a.CheckRules(ctx, snap, token, func(rule sso.Rule) bool {
		return rule.Robot == robot || (robot == "" && rule.Namespace == "")
	})
	if len(results) == 0 {
		return auth.Caller{}, false, nil
	}

	var failure error
	for _, result := range results {
		if result.Err == nil {
			result.Err = a.bindings.bindProject(ctx, result.Rule, result.claims)
		}
		if result.Err != nil {
			// Prefer an error such as an unreachable issuer over a rejection, because a retry may then succeed.
			if failure == nil || !isRejection(result.Err) {
				failure = result.Err
			}
			continue
		}

		candidate, err := a.robotFor(snap, result)
		switch {
		case err != nil:
			failure = err
		case caller.Name == "":
			caller = candidate
		case caller.Name != candidate.Name:
			return auth.Caller{}, true, apierr.New(400, apierr.Unsupported,
				"trust rules accept the ID token for %s and for %s; send one of them as the username",
				caller.Name, candidate.Name)
		}
	}

	if caller.Name == "" {
		return auth.Caller{}, true, a.idTokenError(failure)
	}

	return caller, true, nil
}

// robotFor returns the robot of a trust rule that has accepted an ID token. It fails if the robot isn't active.
func (a *authenticator) robotFor(snap *Snapshot, accepted RuleResult) (auth.Caller, error) {
	rule := auth.Rule(accepted.Rule.Name, accepted.Rule.Robot, accepted.Rule.Generation)
	if robot, ok := snap.Permissions.WorkloadCaller(rule, accepted.claims.Expires, a.Now()); ok {
		return robot, nil
	}

	if err := snap.Permissions.CheckExpiry(rule.Robot, a.Now()); err != nil {
		return auth.Caller{}, err
	}

	return auth.Caller{}, unauthorized("the ID token is for the robot %s, which is not active", rule.Robot)
}
