package auth

import "time"

// Rule returns the Provider that represents a trust rule, which lets CI jobs log in as a robot with their ID tokens.
// The name is prefixed, so that it can't collide with the name of a real identity provider.
func Rule(name, robot string, generation uint64) Provider {
	return Provider{Name: rulePrefix + name, Generation: generation, Robot: robot}
}

const rulePrefix = "rule:"

// WorkloadCaller returns the robot that a CI job acts as, once a trust rule has accepted the job's ID token. until is
// that token's expiry time, at which the login expires too. WorkloadCaller returns false if the rule has been changed
// or removed, or if the robot isn't active.
func (p *Permissions) WorkloadCaller(rule Provider, until, now time.Time) (Caller, bool) {
	robot, ok := p.Active(rule.Robot, now)
	if !ok || robot.Kind != KindRobot || p.providers[rule.Name] != rule {
		return Caller{}, false
	}

	robot.Provider = rule.Name
	robot.ProviderGeneration = rule.Generation
	robot.Until = until
	return robot, true
}

// isWorkload reports whether the caller is a CI job that logged in through a trust rule.
func (c Caller) isWorkload() bool { return c.Kind == KindRobot && c.Provider != "" }
