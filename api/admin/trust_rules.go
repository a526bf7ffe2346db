package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
	"pier/fsm"
	"pier/images"
)

// trustRules lists, changes and tests the rules that let CI jobs log in as robots.
type trustRules struct{ accessGuard }

func (t trustRules) routes() []route {
	return []route{
		callRoute(client.ListTrustRules, listTrustRules),
		callRoute(client.AddTrustRule, enforced(t.accessGuard, addTrustRule)),
		callRoute(client.RemoveTrustRule, removeDocument(fsm.KindTrust)),
		callRoute(client.TestTrustRules, t.testTrustRules),
	}
}

func listTrustRules(ctx context.Context, s *access.Session, _ client.None) ([]client.TrustRule, error) {
	snapshot, err := s.Snapshot(ctx, images.LatestOrStale)
	if err != nil {
		return nil, err
	}
	return convertAll(snapshot.Rules, func(rule identity.Rule) client.TrustRule { return rule.TrustRule }), nil
}

func addTrustRule(ctx context.Context, s *access.Session, in client.TrustRequest) (client.None, error) {
	rule := in.Rule
	_, parseErr := identity.ParseRule(rule, 0)
	if err := errors.Join(auth.CheckName(rule.Name), auth.CheckName(rule.Robot), parseErr); err != nil {
		return client.None{}, invalid(err)
	}

	snapshot, err := s.Snapshot(ctx, images.Latest)
	if err != nil {
		return client.None{}, err
	}

	principal, found := snapshot.Permissions.Find(rule.Robot)
	if !found || principal.Kind != auth.KindRobot {
		return client.None{}, apierr.New(400, apierr.Invalid,
			"there is no robot %s; add it with `pier robot add %s --no-secret`", rule.Robot, rule.Robot)
	}

	count := len(snapshot.Rules)
	exists := slices.ContainsFunc(snapshot.Rules, func(r identity.Rule) bool { return r.Name == rule.Name })
	if count >= identity.MaxRules && !exists {
		return client.None{}, invalid(fmt.Errorf("there are already %d trust rules; remove one first", count))
	}

	return client.None{}, putDocument(ctx, s, fsm.KindTrust, rule.Name, rule, in.Replace)
}

// testTrustRules checks an ID token against each trust rule for its issuer, and reports the reason for each rejection.
func (t trustRules) testTrustRules(
	ctx context.Context, _ *access.Session, in client.TrustTest,
) ([]client.TrustResult, error) {
	snapshot, err := t.access.Snapshot()
	if err != nil {
		return nil, err
	}

	issuer, ok := identity.IssuerOf(in.Token)
	if !ok {
		return nil, invalid(errors.New("this is not an ID token: it names no issuer"))
	}

	var results []client.TrustResult
	for _, checked := range t.access.CheckRules(ctx, snapshot, "", in.Token) {
		result := client.TrustResult{Rule: checked.Rule.Name, Robot: checked.Rule.Robot, Admits: checked.Err == nil}
		if checked.Err != nil {
			result.Reason = checked.Err.Error()
		}
		results = append(results, result)
	}

	if len(results) == 0 {
		return nil, invalid(fmt.Errorf("no trust rule matches the issuer %s", issuer))
	}
	return results, nil
}
