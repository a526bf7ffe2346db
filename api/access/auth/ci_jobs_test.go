package auth

import (
	"testing"
	"time"
)

// A trust rule lets a CI job log in only as the rule's robot, and only as long as the rule is unchanged.
func TestTrustRulesAuthenticateRobots(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	rule := Rule("ci", "ci", 5)
	d := NewPermissions(true, []Principal{
		{Name: "ci", Kind: KindRobot, Generation: 3, Groups: []string{"bots"}},
		{Name: "other", Kind: KindRobot, Generation: 3}, {Name: "alice", Kind: KindUser, Generation: 3},
		{Name: "late", Kind: KindRobot, Generation: 3, Expires: now},
	}, nil, rule, Rule("late", "late", 5), Rule("alice", "alice", 5), Provider{Name: "corp", Generation: 5})

	c, ok := d.WorkloadCaller(rule, now.Add(time.Minute), now)
	if !ok || c.Name != "ci" || c.Kind != KindRobot || !c.isWorkload() || c.Until != now.Add(time.Minute) ||
		len(c.Groups) != 1 {
		t.Fatalf("WorkloadCaller = %+v, %v, want the robot ci with its group, valid for a minute", c, ok)
	}
	if again, ok := d.Renew(c, now); !ok || !again.isWorkload() || again.Until != c.Until {
		t.Errorf("Renew of a job = %+v, %v, want a job with the same expiry time", again, ok)
	}

	for name, rule := range map[string]Provider{
		"a user's": Rule("alice", "alice", 5), "one that has changed": Rule("ci", "ci", 6),
		"one that is gone":   Rule("gone", "ci", 5),
		"an expired robot's": Rule("late", "late", 5), "a provider": {Name: "corp", Generation: 5, Robot: "ci"},
	} {
		if c, ok := d.WorkloadCaller(rule, now.Add(time.Minute), now); ok {
			t.Errorf("WorkloadCaller with an invalid rule (%s) = %+v, want a refusal", name, c)
		}
	}

	if got, ok := d.Renew(Caller{Kind: KindRobot, Name: "ci", Provider: "rule:gone"}, now); ok {
		t.Errorf("Renew of a job whose rule is missing = %+v, want a refusal", got)
	}

	for name, change := range map[string]func(c *Caller){
		"another robot": func(c *Caller) { c.Name = "other" }, "another generation": func(c *Caller) { c.Generation = 2 },
		"another rule": func(c *Caller) { c.Provider = "rule:alice" }, "a user": func(c *Caller) { c.Kind = KindUser },
		"a user by a rule":            func(c *Caller) { c.Kind, c.Name, c.Provider = KindUser, "alice", "rule:alice" },
		"no rule, as a job of before": func(c *Caller) { c.ProviderGeneration = 4 },
	} {
		other := c
		change(&other)
		if got, ok := d.Renew(other, now); ok {
			t.Errorf("Renew of an altered job (%s) = %+v, want a refusal", name, got)
		}
	}

	keys, err := NewKeys([][]byte{make([]byte, 32)})
	if err != nil {
		t.Fatal(err)
	}

	token, err := keys.Issue(UseAccess, c, nil, now, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if back, err := keys.Verify(UseAccess, token.Text, now); err != nil || !back.isWorkload() ||
		back.Provider != rule.Name {
		t.Errorf("Verify of a job's token = %+v, %v, want a job of the rule %s", back, err, rule.Name)
	}
}
