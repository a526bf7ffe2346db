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

// maxRules bounds the trust rules, since a token may have to be checked with all of them.
const maxRules = 256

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
	now, err := s.Snapshot(ctx, images.LatestOrStale)
	if err != nil {
		return nil, err
	}
	out := []client.TrustRule{}
	for _, rule := range now.Rules {
		out = append(out, rule.TrustRule)
	}
	return out, nil
}

func addTrustRule(ctx context.Context, s *access.Session, in client.TrustRequest) (client.None, error) {
	_, err := identity.ParseRule(in.Rule, 0)
	if err = errors.Join(auth.CheckName(in.Rule.Name), auth.CheckName(in.Rule.Robot), err); err != nil {
		return client.None{}, invalid(err)
	}
	now, err := s.Snapshot(ctx, images.Latest)
	if err != nil {
		return client.None{}, err
	}
	if p, ok := now.Permissions.Find(in.Rule.Robot); !ok || p.Kind != auth.KindRobot {
		return client.None{}, apierr.New(400, apierr.Invalid,
			"no robot %s; `pier robot add %s --no-secret` adds it", in.Rule.Robot, in.Rule.Robot)
	}
	exists := slices.ContainsFunc(now.Rules, func(r identity.Rule) bool { return r.Name == in.Rule.Name })
	if len(now.Rules) >= maxRules && !exists {
		return client.None{}, invalid(fmt.Errorf("there are already %d trust rules; remove one first", len(now.Rules)))
	}
	return client.None{}, putDocument(ctx, s, fsm.KindTrust, in.Rule.Name, in.Rule, in.Replace)
}

func (t trustRules) testTrustRules(
	ctx context.Context, _ *access.Session, in client.TrustTest,
) ([]client.TrustResult, error) {
	now, err := t.access.Snapshot()
	if err != nil {
		return nil, err
	}
	issuer, ok := identity.IssuerOf(in.Token)
	if !ok {
		return nil, invalid(errors.New("this is not an ID token: it names no issuer"))
	}
	out := []client.TrustResult{}
	for _, result := range t.access.CheckRules(ctx, now, "", in.Token) {
		to := client.TrustResult{Rule: result.Rule.Name, Robot: result.Rule.Robot, Admits: result.Err == nil}
		if result.Err != nil {
			to.Reason = result.Err.Error()
		}
		out = append(out, to)
	}
	if len(out) == 0 {
		return nil, invalid(fmt.Errorf("no trust rule matches the issuer %s", issuer))
	}
	return out, nil
}
