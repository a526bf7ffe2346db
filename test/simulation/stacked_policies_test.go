package simulation

import (
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
)

// addsUp reports whether protections add up, which they do once the upgrade to the current level is finalized.
func (s *simulation) addsUp() bool { return s.nodes[0].Level == fsm.Level }

// stackPolicies sets a broad policy and two narrower ones. The broad one's protections must hold beneath the others,
// and not in its exception. Before the finalization, the narrower ones replace them.
func stackPolicies(s *simulation) bool {
	project := s.newName("stacked/project")
	app, builds, free := project+"/app", project+"/builds", project+"/free"

	broad := client.Policy{
		Pattern: project + "/**", Immutable: []string{"r*"}, KeepTags: []string{"kept", "g*", "r*"},
		ScannedTags: []string{"g*"}, FailOn: "high",
	}
	if s.addsUp() {
		broad.Except = []string{free}
	}

	isSet := s.setTogether(
		client.Policy{Pattern: app, Immutable: []string{"stable"}, KeepLast: 9, ScannedTags: []string{"h*"}, FailOn: "high"},
		client.Policy{Pattern: builds, KeepLast: 1},
		broad,
	)
	if !isSet || !s.checkInheritedKeepTags(builds) {
		return false
	}

	// A node that lags behind judges a push by the gates that it has.
	via := s.anyNode()
	if s.push(via, newImage(app, "r1")) != nil {
		return false
	}

	if !s.addsUp() {
		return s.wantPushAllowed(via, newImage(app, "r1")) && s.wantPushAllowed(via, newImage(app, "g1"))
	}

	if via.registry.Push(newImage(app, "g1")) == nil {
		s.failf("%s gave an unscanned image a tag that a broader policy's gate covers, want a refusal", via)
	}

	return s.pushForbidden(newImage(app, "r1"), "moves a tag that a broader policy makes immutable") &&
		s.wantPushAllowed(via, newImage(free, "r1")) &&
		s.wantPushAllowed(via, newImage(free, "r1")) &&
		s.wantPushAllowed(via, newImage(free, "g1"))
}

// setTogether sets new policies in one step, which must take effect for all of them or for none. Before the
// finalization, that step must be refused, and setTogether sets them one after another.
func (s *simulation) setTogether(policies ...client.Policy) bool {
	var request client.PolicyEdits
	for _, policy := range policies {
		request.Edits = append(request.Edits, client.PolicyEdit{Policy: policy})
	}

	if !s.addsUp() {
		wantAdminCallRefused(s, client.EditPolicies, request, "changes several policies before the finalization")

		fails := func(policy client.Policy) bool { return call(s, s.anyNode(), client.SetPolicy, policy) != nil }
		return !slices.ContainsFunc(policies, fails)
	}

	editErr := call(s, s.anyNode(), client.EditPolicies, request)
	stored, err := query(s.anyNode(), client.ListPolicies, client.None{})

	found := filter(stored, func(other client.Policy) bool {
		return slices.ContainsFunc(policies, func(policy client.Policy) bool { return policy.Pattern == other.Pattern })
	})
	if isAllowed := len(found) == len(policies) || (len(found) == 0 && editErr != nil); err == nil && !isAllowed {
		s.failf("after a call that has set %d policies with the result %v, there are %d", len(policies), editErr, len(found))
	}
	return editErr == nil
}

// checkInheritedKeepTags pushes two tags to a repository that keeps only the newest image. The older tag matches the
// keep-tags of a broader policy.
func (s *simulation) checkInheritedKeepTags(repo string) bool {
	via := s.anyNode()
	kept, newer := newImage(repo, "kept"), newImage(repo, "newer")
	if s.push(via, kept) != nil {
		return false
	}

	acknowledge := func() {}
	if !s.addsUp() {
		acknowledge = s.tags.begin(deleted(kept))
	}

	if s.push(via, newer) != nil || s.pull(via, nameOf(newer)) != nil || s.runRetention(via) != nil {
		if !s.addsUp() {
			s.tags.forget(nameOf(kept)) // Any later run may delete it.
		}
		return false
	}
	acknowledge()

	return s.pull(via, nameOf(kept)) == nil
}

// wantPushAllowed makes a push that a fault may stop, but no policy.
func (s *simulation) wantPushAllowed(via *node, img image) bool {
	err := s.push(via, img)
	if err != nil && (strings.Contains(err.Error(), "immutable") || strings.Contains(err.Error(), "complete scan")) {
		s.failf("a policy that doesn't apply to %s has refused its push: %v", nameOf(img), err)
	}
	return err == nil
}
