package auth

import "time"

// Rule returns a trust rule as a Provider: the ID tokens that it accepts authenticate a robot. The name gets a prefix,
// so that it differs from the names of real providers.
func Rule(name, robot string, generation uint64) Provider {
	return Provider{Name: rulePrefix + name, Generation: generation, Robot: robot}
}

const rulePrefix = "rule:"

// WorkloadCaller returns the caller for a robot after a trust rule has accepted its CI job. The login is valid
// until the job's token expires. If the rule was removed or changed, or the robot is not active, it returns false.
func (d *Permissions) WorkloadCaller(rule Provider, until, now time.Time) (Caller, bool) {
	c, ok := d.Active(rule.Robot, now)
	if !ok || c.Kind != KindRobot || d.providers[rule.Name] != rule {
		return Caller{}, false
	}
	c.Provider, c.ProviderGeneration, c.Until = rule.Name, rule.Generation, until
	return c, true
}

// isWorkload reports whether a trust rule authenticated the caller.
func (c Caller) isWorkload() bool { return c.Kind == KindRobot && c.Provider != "" }
