package fsm

// EditPolicy has replaced DeletePolicy, and PutPolicy as a command by itself. Both still occur in the logs of versions
// 0.1.0 and 0.2.0, and must keep producing the same state as in those versions.

func (cmd PutPolicy) apply(c *change) (Result, error) {
	return c.editPolicy(EditPolicy{Put: cmd})
}

// DeletePolicy removes a policy, and returns a PolicyResult. The command is refused with ErrPolicyUnknown if no policy
// has this pattern.
type DeletePolicy struct {
	Pattern string
}

func (cmd DeletePolicy) apply(c *change) (Result, error) {
	return c.editPolicy(EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: cmd.Pattern}}, Remove: true})
}
