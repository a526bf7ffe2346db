package simulation

import (
	"pier/api/client"
	"pier/test/kit/harness"
)

const quota = 16 << 10

// addPolicies sets the policies once, so that they have to outlast everything that happens in the run.
func (s *simulation) addPolicies() {
	policies := []client.Policy{
		{Pattern: "builds/**", KeepLast: 1, Immutable: []string{"v*"}},
		{Pattern: "limited/**", Quota: quota},
		{Pattern: "base", Immutable: []string{"*"}},
	}
	for _, policy := range policies {
		s.cluster.Must(call(s, s.nodes[0], client.SetPolicy, policy))
	}
}

// applyRetention pushes a release and two builds. The retention policy must delete only the older build.
func applyRetention(s *simulation) {
	via, repo := s.anyNode(), s.newName("builds/app")
	release, older, newer := newImage(repo, "v1"), newImage(repo, "older"), newImage(repo, "newer")
	if s.push(via, release) != nil || s.push(via, older) != nil {
		return
	}

	acknowledge := s.tags.begin(deleted(older))
	if s.push(via, newer) != nil || s.pull(via, nameOf(newer)) != nil || s.runRetention(via) != nil {
		s.tags.forget(nameOf(older)) // any later run of the policy may delete it
		return
	}
	acknowledge()

	_ = s.pull(via, nameOf(older))
}

// runRetention does what `pier policy run` does, because a simulated hour costs more CPU time than ten whole runs.
func (s *simulation) runRetention(via *node) error {
	request := client.PolicyRunRequest{Stepwise: true}

	for {
		step, err := query(via, client.RunPolicies, request)
		s.notef("%s applies the retention policies: %s", via, outcome(err))
		if err != nil || step.Resume == "" {
			return err
		}

		request.Resume = step.Resume
	}
}

// exceedQuota pushes an image that is larger than its repository's quota.
func exceedQuota(s *simulation) {
	s.pushForbidden(harness.NewImage("limited/app", "large", 2*quota), "exceeds the quota")
}

// moveImmutableTag pushes another image to the tag of a base image.
func moveImmutableTag(s *simulation) {
	base := pick(s, s.tags.certain("base:"))
	s.pushForbidden(newImage(base.Repo, base.Tag), "moves an immutable tag")
}

// pushForbidden makes a push that must fail. The model doesn't learn of it, so no pull may return the image either.
func (s *simulation) pushForbidden(img image, offense string) {
	via := s.anyNode()
	err := via.registry.Push(img)
	s.notef("push %s via %s: %s", nameOf(img), via, outcome(err))
	if err == nil {
		s.failf("%s accepts a push that %s", via, offense)
	}

	_ = s.pull(via, nameOf(img))
}
