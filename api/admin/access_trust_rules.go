package admin

import (
	"context"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/images/propose"
	"pier/internal/pattern"
)

// trustRules lists, changes and tests the rules that let CI jobs log in as robots.
type trustRules struct{ accessGuard }

func (t trustRules) routes() []route {
	return []route{
		callRoute(client.ListTrustRules, listTrustRules),
		callRoute(client.AddTrustRule, enforced(t.accessGuard, t.add)),
		callRoute(client.RemoveTrustRule, latest(action(accounts.RemoveTrustRule))),
		callRoute(client.TestTrustRules, t.testTrustRules),
	}
}

func (t trustRules) add(ctx context.Context, s *httpguard.Session, in client.TrustRequest) (client.None, error) {
	if err := accounts.AddTrustRule(ctx, s, in); err != nil {
		return client.None{}, err
	}

	t.checkAccount(s, in.Rule.Robot)
	return client.None{}, nil
}

func listTrustRules(ctx context.Context, s *httpguard.Session, _ client.None) ([]client.TrustRule, error) {
	snapshot, err := s.Snapshot(ctx, propose.LatestOrStale)
	if err != nil {
		return nil, err
	}

	rules := []client.TrustRule{}
	for _, rule := range snapshot.Rules {
		if s.Owns(pattern.Namespace(rule.Namespace)) {
			rules = append(rules, rule.TrustRule)
		}
	}

	warnOfSuspended(s, suspendedRules(snapshot, s.Manages))
	return rules, nil
}

// testTrustRules checks an ID token against each trust rule for its issuer, and reports the reason for each rejection.
func (t trustRules) testTrustRules(
	ctx context.Context, s *httpguard.Session, in client.TrustTest,
) ([]client.TrustResult, error) {
	snapshot, err := t.access.Snapshot()
	if err != nil {
		return nil, err
	}

	issuer, ok := sso.IssuerOf(in.Token)
	if !ok {
		return nil, invalidf("this is not an ID token: it names no issuer")
	}

	isVisible := func(rule sso.Rule) bool { return s.Owns(pattern.Namespace(rule.Namespace)) }

	var results []client.TrustResult
	for _, checked := range t.access.CheckRules(ctx, snapshot, in.Token, isVisible) {
		result := client.TrustResult{Rule: checked.Rule.Name, Robot: checked.Rule.Robot, Admits: checked.Err == nil}
		if checked.Err != nil {
			result.Reason = checked.Err.Error()
		}
		results = append(results, result)
	}

	if len(results) == 0 {
		return nil, invalidf("no trust rule matches the issuer %s", issuer)
	}
	return results, nil
}
