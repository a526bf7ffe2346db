package access

import (
	"cmp"
	"context"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/identity"
)

// RuleResult is what a trust rule decides about an ID token. Err is nil if the rule accepts it.
type RuleResult struct {
	Rule   identity.Rule
	Err    error
	claims identity.Claims
}

// CheckRules checks an ID token against each trust rule for its issuer. If robot isn't empty, it uses only the rules
// for that robot. If there is no such rule, it contacts no issuer.
func (a *authenticator) CheckRules(ctx context.Context, s *Snapshot, robot, token string) []RuleResult {
	issuer, ok := identity.IssuerOf(token)
	if !ok {
		return nil
	}
	var out []RuleResult
	verified := map[identity.Issuer]RuleResult{} // several rules may have one issuer
	for _, r := range s.Rules {
		if r.Issuer != issuer || robot != "" && r.Robot != robot {
			continue
		}
		result, ok := verified[r.TokenIssuer()]
		if !ok {
			result.claims, result.Err = a.issuers.Verify(ctx, r.TokenIssuer(), token)
			verified[r.TokenIssuer()] = result
		}
		result.Rule = r
		if result.Err == nil {
			result.Err = r.Admits(result.claims)
		}
		out = append(out, result)
	}
	return out
}

// byJob returns the robot that a CI job's ID token stands for. If known is false, no trust rule matches the token's
// issuer and the robot's name.
func (a *authenticator) byJob(
	ctx context.Context, s *Snapshot, robot, token string,
) (c auth.Caller, known bool, err error) {
	results := a.CheckRules(ctx, s, robot, token)
	if len(results) == 0 {
		return auth.Caller{}, false, nil
	}
	for _, result := range results {
		if result.Err == nil {
			result.Err = a.bindings.bindProject(ctx, result.Rule, result.claims)
		}
		if result.Err != nil {
			if err == nil || !isRejection(result.Err) {
				err = result.Err
			}
			continue
		}
		rule := auth.Rule(result.Rule.Name, result.Rule.Robot, result.Rule.Generation)
		found, ok := s.Permissions.WorkloadCaller(rule, result.claims.Expires, a.Now())
		switch {
		case !ok:
			err = cmp.Or(s.Permissions.CheckExpiry(rule.Robot, a.Now()),
				unauthorized("the ID token is for the robot %s, which is not active", rule.Robot))
		case c.Name != "" && c.Name != found.Name:
			return auth.Caller{}, true, apierr.New(400, apierr.Unsupported,
				"trust rules accept the ID token for %s and for %s; send one of them as the username", c.Name, found.Name)
		case c.Name == "":
			c = found
		}
	}
	if c.Name != "" {
		return c, true, nil
	}
	return auth.Caller{}, true, a.idTokenError(err)
}
