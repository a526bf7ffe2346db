package admin

import (
	"context"
	"fmt"
	"time"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
)

const (
	testedTags   = 100_000 // testPolicy reads about this many tags
	shownResults = 1000
)

// policies lists, changes and tests the policies for retention, immutable tags and quotas.
type policies struct {
	state *fsm.State
}

func (ps policies) routes() []route {
	return []route{
		answer(client.ListPolicies, latest(ps.listPolicies)),
		answer(client.SetPolicy, setPolicy),
		answer(client.RemovePolicy, removePolicy),
		answer(client.TestPolicy, ps.testPolicy),
		answer(client.ExplainPolicy, latest(ps.explainPolicy)),
	}
}

func stateHours(name, text string) (uint32, error) {
	if text == "" {
		return 0, nil
	}
	d, err := client.ParseLifetime(text)
	if err != nil || d < time.Hour {
		return 0, invalid(fmt.Errorf("%s %q: at least 1h, such as 24h or 14d", name, text))
	}
	return uint32(d / time.Hour), nil
}

func statePolicy(in client.Policy) (fsm.Policy, error) {
	out := fsm.Policy{
		Pattern: in.Pattern, Immutable: in.Immutable, Quota: in.Quota, KeepLast: in.KeepLast, KeepTags: in.KeepTags,
	}
	var err error
	if out.Undo, err = stateHours("undo", in.Undo); err == nil {
		out.KeepUsed, err = stateHours("keep-used", in.KeepUsed)
	}
	return out, err
}

func hours(n uint32) string {
	switch {
	case n == 0:
		return ""
	case n%24 == 0:
		return fmt.Sprintf("%dd", n/24)
	}
	return fmt.Sprintf("%dh", n)
}

func clientPolicies(list []fsm.PolicyUse) []client.Policy {
	out := make([]client.Policy, 0, len(list))
	for _, p := range list {
		out = append(out, client.Policy{
			Pattern: p.Pattern, Undo: hours(p.Undo), Immutable: p.Immutable, Quota: p.Quota, KeepLast: p.KeepLast,
			KeepUsed: hours(p.KeepUsed), KeepTags: p.KeepTags, Used: p.Used,
		})
	}
	return out
}

func (ps policies) listPolicies(context.Context, *access.Session, client.None) ([]client.Policy, error) {
	all, err := ps.state.Policies()
	return clientPolicies(all), err
}

func (ps policies) explainPolicy(_ context.Context, _ *access.Session, in client.ListRequest) ([]client.Policy, error) {
	all, _, err := ps.state.PoliciesOf(fsm.Repo(in.Repository))
	return clientPolicies(all), err
}

func setPolicy(ctx context.Context, s *access.Session, in client.Policy) (client.None, error) {
	p, err := statePolicy(in)
	if err == nil {
		_, err = s.Propose(ctx, fsm.PutPolicy{Policy: p})
	}
	return client.None{}, err
}

func removePolicy(ctx context.Context, s *access.Session, in client.Policy) (client.None, error) {
	_, err := s.Propose(ctx, fsm.DeletePolicy{Pattern: in.Pattern})
	return client.None{}, err
}

// testPolicy returns which tags of the pattern the policy would keep, and why.
func (ps policies) testPolicy(
	ctx context.Context, s *access.Session, in client.Policy,
) (out client.PolicyTest, err error) {
	p, err := statePolicy(in)
	out.Results = []client.PolicyResult{}
	if err != nil {
		return out, err
	}
	err = s.EachRepository(ctx, in.Pattern, "", func(name fsm.Repo) (bool, error) {
		rules := p.Retention()
		for after := ""; ; {
			tags, next, err := ps.state.TagsByTime(name, after, pageSize)
			for _, t := range tags {
				keep, reason := rules.Keeps(t)
				if out.Tags++; !keep {
					out.Deletes++
				}
				if len(out.Results) < shownResults {
					out.Results = append(out.Results, client.PolicyResult{
						Repository: string(name), Tag: string(t.Tag), Pushed: t.Pushed, Pulled: t.Pulled, Keep: keep,
						Reason: reason,
					})
				}
			}
			if after = next; err != nil || next == "" || out.Tags >= testedTags || ctx.Err() != nil {
				return err == nil && out.Tags < testedTags, err
			}
		}
	})
	return out, err
}
