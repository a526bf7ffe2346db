package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/pattern"
)

// maxTeamRuleKeys limits the size in bytes of the CA and the keys in a namespace's trust rule, because every node
// reads all trust rules again after each change of permissions.
const maxTeamRuleKeys = 32 << 10

// trustRules lists, changes and tests the rules that let CI jobs log in as robots.
type trustRules struct{ accessGuard }

func (t trustRules) routes() []route {
	return []route{
		callRoute(client.ListTrustRules, listTrustRules),
		callRoute(client.AddTrustRule, enforced(t.accessGuard, addTrustRule)),
		callRoute(client.RemoveTrustRule, latest(removeTrustRule)),
		callRoute(client.TestTrustRules, t.testTrustRules),
	}
}

func listTrustRules(ctx context.Context, s *access.Session, _ client.None) ([]client.TrustRule, error) {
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

func addTrustRule(ctx context.Context, s *access.Session, in client.TrustRequest) (client.None, error) {
	rule := in.Rule
	_, parseErr := identity.ParseRule(rule, 0)
	if err := errors.Join(auth.CheckName(rule.Name), auth.CheckName(rule.Robot), parseErr); err != nil {
		return client.None{}, invalid(err)
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return client.None{}, err
	}

	namespace := namespaceOfAccount(snapshot.Stored, rule.Robot)
	if rule.Namespace != "" {
		namespace, err = s.ChooseNamespace(rule.Namespace)
		if err != nil {
			return client.None{}, err
		}
	}
	rule.Namespace = string(namespace)

	if err := pattern.CheckCost(rule.Claims...); err != nil && (namespace != "" || s.IsTenant()) {
		return client.None{}, invalid(err)
	}

	body, err := json.Marshal(rule)
	if err != nil {
		return client.None{}, err
	}

	cmd := fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindTrust, Name: rule.Name, Body: body}, Overwrite: in.Replace}
	_, err = s.ProposeIf(ctx, cmd, func(current *access.Snapshot) error { return checkTrustRule(s, current, rule) })
	return client.None{}, err
}

// checkTrustRule returns an error unless the caller may store a valid rule. It declares the rule's namespace with
// Session.ActIn.
func checkTrustRule(s *access.Session, snapshot *access.Snapshot, rule client.TrustRule) error {
	robot, _ := snapshot.Permissions.Find(rule.Robot)
	if robot.Kind != auth.KindRobot || !s.Owns(robot.Namespace) {
		return apierr.New(400, apierr.Invalid,
			"there is no robot %s; add it with `pier robot add %s --no-secret`", rule.Robot, rule.Robot)
	}
	if string(robot.Namespace) != rule.Namespace {
		return invalid(fmt.Errorf("the robot %s doesn't belong to the namespace %q; omit the namespace",
			rule.Robot, rule.Namespace))
	}

	if err := s.ActIn(robot.Namespace); err != nil {
		return err
	}
	if err := robot.Namespace.CheckName(rule.Name); err != nil {
		return invalid(err)
	}

	exists := slices.ContainsFunc(snapshot.Stored.Trusts, func(d fsm.Document) bool { return d.Name == rule.Name })
	replaced := findRule(snapshot, rule.Name)
	if exists && !s.Owns(pattern.Namespace(replaced.Namespace)) {
		return errNameUnavailable(rule.Name)
	}
	if !exists {
		if err := checkLongestPrefix(snapshot.Stored, robot.Namespace, rule.Name); err != nil {
			return err
		}
	}

	if rule.Namespace != "" {
		if err := snapshot.OwnerLimits.CheckURL(rule.Issuer); err != nil {
			return apierr.New(403, apierr.Denied, "%v", err)
		}
		if len(rule.CA)+len(rule.Keys) > maxTeamRuleKeys {
			return invalid(errors.New("the CA and the keys of a namespace's trust rule exceed 32 KiB; " +
				"leave out those that the issuer doesn't use"))
		}
	}

	if rule.Overrides() != "" && !s.IsAdmin() {
		return apierr.New(403, apierr.Denied, "%v", auth.ErrTrustOverrides)
	}
	return cmp.Or(checkMayChangeRobots(s, snapshot.Stored, rule.Robot, replaced.Robot), checkRuleCount(snapshot, rule))
}

// checkRuleCount limits the number of trust rules, separately for the administrators and for each namespace.
func checkRuleCount(snapshot *access.Snapshot, rule client.TrustRule) error {
	var namespaces []string
	for _, other := range snapshot.Rules {
		if other.Name != rule.Name {
			namespaces = append(namespaces, other.Namespace)
		}
	}

	if rule.Namespace != "" {
		namespace := pattern.Namespace(rule.Namespace)
		return checkCount(snapshot, namespace, namespaces, 1, auth.MaxNamespaceRules, "trust rules")
	}

	global := slices.DeleteFunc(namespaces, func(namespace string) bool { return namespace != "" })
	if len(global) >= identity.MaxRules {
		return invalid(fmt.Errorf("there are already %d trust rules; remove one first", len(global)))
	}
	return nil
}

// findRule returns the named trust rule. The result is empty if the rule is unknown or can't be decoded.
func findRule(snapshot *access.Snapshot, name string) client.TrustRule {
	for _, rule := range snapshot.Rules {
		if rule.Name == name {
			return rule.TrustRule
		}
	}
	return client.TrustRule{}
}

func removeTrustRule(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	cmd := fsm.DeleteDocument{Kind: fsm.KindTrust, Name: in.Name}
	_, err := s.ProposeIf(ctx, cmd, func(snapshot *access.Snapshot) error {
		rule := findRule(snapshot, in.Name)
		namespace := pattern.Namespace(rule.Namespace)
		if !s.Owns(namespace) {
			return fsm.ErrDocumentUnknown
		}
		return cmp.Or(s.ActIn(namespace), checkMayChangeRobots(s, snapshot.Stored, rule.Robot))
	})
	return client.None{}, err
}

// testTrustRules checks an ID token against each trust rule for its issuer, and reports the reason for each rejection.
func (t trustRules) testTrustRules(
	ctx context.Context, s *access.Session, in client.TrustTest,
) ([]client.TrustResult, error) {
	snapshot, err := t.access.Snapshot()
	if err != nil {
		return nil, err
	}

	issuer, ok := identity.IssuerOf(in.Token)
	if !ok {
		return nil, invalid(errors.New("this is not an ID token: it names no issuer"))
	}

	isVisible := func(rule identity.Rule) bool { return s.Owns(pattern.Namespace(rule.Namespace)) }

	var results []client.TrustResult
	for _, checked := range t.access.CheckRules(ctx, snapshot, in.Token, isVisible) {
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
