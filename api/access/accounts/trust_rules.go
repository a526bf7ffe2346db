package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
)

// AddTrustRule adds or replaces a rule that lets CI jobs log in as a robot.
func AddTrustRule(ctx context.Context, s Session, in client.TrustRequest) error {
	rule := in.Rule
	_, parseErr := sso.ParseRule(rule, 0)
	nameErr := model.Blame("name", auth.CheckName(rule.Name))
	robotErr := model.Blame("robot", auth.CheckName(rule.Robot))
	if err := errors.Join(nameErr, robotErr, parseErr); err != nil {
		return invalid(err)
	}
	if err := checkNewCA(rule.CA); err != nil {
		return err
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	namespace := NamespaceOfAccount(snapshot.Stored, rule.Robot)
	if rule.Namespace != "" {
		namespace, err = s.ChooseNamespace(rule.Namespace)
		if err != nil {
			return err
		}
	}
	rule.Namespace = string(namespace)

	if err := pattern.CheckCost(rule.Claims...); err != nil && (namespace != "" || s.IsTenant()) {
		return model.Blame("claims", invalid(err))
	}

	body, err := json.Marshal(rule)
	if err != nil {
		return err
	}

	cmd := fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindTrust, Name: rule.Name, Body: body}, Overwrite: in.Replace}
	_, err = s.ProposeIf(ctx, cmd, func(current *Snapshot) error { return checkTrustRule(s, current, rule) })
	return err
}

// checkTrustRule returns an error unless the caller may store a valid rule. It declares the rule's namespace with
// Session.ActIn.
func checkTrustRule(s Session, snapshot *Snapshot, rule client.TrustRule) error {
	robot, _ := snapshot.Permissions.Find(rule.Robot)
	if robot.Kind != auth.KindRobot || !s.Owns(robot.Namespace) {
		return model.Blame("robot", invalidf(
			"there is no robot %s; add it with `pier robot add %s --no-secret`", rule.Robot, rule.Robot))
	}
	if string(robot.Namespace) != rule.Namespace {
		return invalidf("the robot %s doesn't belong to the namespace %q; omit the namespace",
			rule.Robot, rule.Namespace)
	}

	if err := s.ActIn(robot.Namespace); err != nil {
		return err
	}
	if err := robot.Namespace.CheckName(rule.Name); err != nil {
		return model.Blame("name", invalid(err))
	}

	exists := slices.ContainsFunc(snapshot.Stored.Trusts, func(d fsm.Document) bool { return d.Name == rule.Name })
	replaced := findRule(snapshot, rule.Name)
	if exists && !s.Owns(pattern.Namespace(replaced.Namespace)) {
		return errNameUnavailable(rule.Name)
	}
	if !exists {
		if err := CheckLongestPrefix(snapshot.Stored, robot.Namespace, rule.Name); err != nil {
			return err
		}
	}

	if rule.Namespace != "" {
		if err := snapshot.OwnerLimits.CheckURL(rule.Issuer); err != nil {
			return model.Blame("issuer", forbidden("%v", err))
		}
		if len(rule.CA)+len(rule.Keys) > auth.MaxTeamRuleKeys {
			return invalidf("the CA and the keys of a namespace's trust rule exceed 32 KiB; " +
				"leave out those that the issuer doesn't use")
		}
	}

	if rule.Overrides() != "" && !s.IsAdmin() {
		return forbidden("%v", auth.ErrTrustOverrides)
	}
	if err := checkMayChangeRobots(s, snapshot.Stored, rule.Robot, replaced.Robot); err != nil {
		return err
	}
	return checkRuleCount(snapshot, rule)
}

// checkRuleCount limits the number of trust rules, separately for the administrators and for each namespace.
func checkRuleCount(snapshot *Snapshot, rule client.TrustRule) error {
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
	if len(global) >= sso.MaxRules {
		return invalidf("there are already %d trust rules; remove one first", len(global))
	}
	return nil
}

// findRule returns the named trust rule. The result is empty if the rule is unknown or can't be decoded.
func findRule(snapshot *Snapshot, name string) client.TrustRule {
	for _, rule := range snapshot.Rules {
		if rule.Name == name {
			return rule.TrustRule
		}
	}
	return client.TrustRule{}
}

// RemoveTrustRule removes a trust rule. To an owner, the rules of other teams look like ones that don't exist.
func RemoveTrustRule(ctx context.Context, s Session, in client.NameRequest) error {
	cmd := fsm.DeleteDocument{Kind: fsm.KindTrust, Name: in.Name}
	_, err := s.ProposeIf(ctx, cmd, func(snapshot *Snapshot) error {
		rule := findRule(snapshot, in.Name)
		namespace := pattern.Namespace(rule.Namespace)
		if !s.Owns(namespace) {
			return fsm.ErrDocumentUnknown
		}
		if err := s.ActIn(namespace); err != nil {
			return err
		}
		return checkMayChangeRobots(s, snapshot.Stored, rule.Robot)
	})
	return err
}
