package simulation

import (
	"fmt"

	"pier/api/client"
	"pier/test/kit/harness"
)

const quota = 16 << 10

// addPolicies sets the policies once, so that they have to outlast everything that happens in the run.
func (s *simulation) addPolicies() {
	policies := []client.Policy{
		{Pattern: "builds/**", KeepLast: 1, Immutable: []string{"v*"}},
		{Pattern: "limited/**", Quota: quota},
		{Pattern: "brief/**", Undo: fmt.Sprint(briefUndo, "h")},
		{Pattern: "brief/used/**", KeepUsed: "1h"},
		{Pattern: "base", Immutable: []string{"*"}},
	}
	for _, policy := range policies {
		s.cluster.Must(call(s, s.nodes[0], client.SetPolicy, policy))
	}
}

// applyRetention pushes a release and two builds. The retention policy must delete only the older build.
func applyRetention(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("builds/app")
	release, older, newer := newImage(repo, "v1"), newImage(repo, "older"), newImage(repo, "newer")
	if s.push(via, release) != nil || s.push(via, older) != nil {
		return false
	}

	acknowledge := s.tags.begin(deleted(older))
	if s.push(via, newer) != nil || s.pull(via, nameOf(newer)) != nil || s.runRetention(via) != nil {
		// Stop tracking the older tag, because any later retention run may delete it.
		s.tags.forget(nameOf(older))
		return false
	}
	acknowledge()

	return s.pull(via, nameOf(older)) == nil
}

// runRetention does what `pier policy run` does, so that the model knows when the tags are gone.
func (s *simulation) runRetention(via *node) error {
	request := client.PolicyRunRequest{Stepwise: true}

	for {
		step, err := query(via, client.RunPolicies, request)
		if err == nil && step.Failed > 0 {
			err = fmt.Errorf("the run has skipped %d repositories", step.Failed)
		}

		s.notef("%s applies the retention policies: %s", via, outcome(err))
		if err != nil || step.Resume == "" {
			return err
		}

		request.Resume = step.Resume
	}
}

// exceedQuota pushes an image that is larger than its repository's quota.
func exceedQuota(s *simulation) bool {
	return s.pushForbidden(harness.NewImage("limited/app", "large", 2*quota), "exceeds the quota")
}

// moveImmutableTag pushes another image to the tag of a base image.
func moveImmutableTag(s *simulation) bool {
	base := pick(s, s.tags.definitelyTagged("base:"))
	return s.pushForbidden(newImage(base.Repo, base.Tag), "moves an immutable tag")
}

// pushForbidden makes a push that must fail. The model doesn't learn of it, so no pull may return the image either.
func (s *simulation) pushForbidden(img image, offense string) bool {
	via := s.anyNode()
	err := via.registry.Push(img)
	s.notef("push %s via %s: %s", nameOf(img), via, outcome(err))
	if err == nil {
		s.failf("%s accepted a push that %s, want a refusal", via, offense)
	}

	return s.pull(via, nameOf(img)) == nil
}

// moveExcludedTag lets the owner make all tags but two immutable. The administrator's rule still protects one of those.
func moveExcludedTag(s *simulation) bool {
	via, repo := s.anyNode(), s.newName(namespace+"/excluding")
	policy := client.Policy{Pattern: repo, Immutable: []string{"*", "!latest", "!v1"}}
	if _, err := callAsOwner(s, client.SetPolicy, policy); err != nil {
		return false
	}

	for _, tag := range []string{"v1", "stable", "latest", "latest"} {
		if s.push(via, newImage(repo, tag)) != nil {
			return false
		}
	}

	return s.pushForbidden(newImage(repo, "v1"), "moves a tag that only the owner has excluded") &&
		s.pushForbidden(newImage(repo, "stable"), "moves an immutable tag")
}
