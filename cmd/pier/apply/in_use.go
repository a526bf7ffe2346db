package apply

import (
	"context"
	"fmt"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

// noteEndingLists finds the in-use lists that end with the removal of a robot, or of a provider and its users. It adds
// the consequences to the details of those removals.
func (p *planner) noteEndingLists(ctx context.Context, robots, providers []Change) error {
	if len(robots) == 0 && len(providers) == 0 {
		return nil
	}

	// Only administrators can see the lists.
	if p.current.seenByOwner() {
		for i := range robots {
			robots[i].Details = append(robots[i].Details, "ends its in-use list, if it has one")
		}
		return nil
	}

	lists, err := client.ListInUse.Do(ctx, p.client, client.None{})
	if err != nil {
		return err
	}

	providerOf := make(map[string]string)
	for _, account := range p.current.access.Principals {
		providerOf[account.Name] = account.Provider
	}

	for _, inUse := range lists {
		removal := findChange(robots, inUse.Owner)
		if removal == nil {
			removal = findChange(providers, providerOf[inUse.Owner])
		}
		if removal == nil {
			continue
		}

		if err := p.endList(ctx, removal, inUse.Name); err != nil {
			return err
		}
	}

	return nil
}

// findChange returns the change of the named entry, or nil.
func findChange(planned []Change, name string) *Change {
	i := slices.IndexFunc(planned, func(c Change) bool { return c.Name == name })
	if i < 0 {
		return nil
	}
	return &planned[i]
}

// endList records that a change ends an in-use list, and how many more tags the current policies delete without it.
func (p *planner) endList(ctx context.Context, c *Change, name string) error {
	before, err := p.testCurrentPolicies(ctx)
	if err != nil {
		return err
	}

	p.endingLists = append(p.endingLists, name)
	after, err := p.testCurrentPolicies(ctx)
	if err != nil {
		return err
	}

	c.Details = append(c.Details, "ends the in-use list "+name)

	more := max(after.Deletes-before.Deletes, 0)
	if after.Incomplete {
		c.Details = append(c.Details, fmt.Sprintf("current policies then delete %d more of the first %d tags",
			more, after.Tags))
	} else if more > 0 {
		c.Details = append(c.Details, fmt.Sprintf("current policies then delete %d more of %d tags", more, after.Tags))
	}

	return nil
}

// testCurrentPolicies forecasts what the current policies do once the in-use lists of removed accounts have ended.
func (p *planner) testCurrentPolicies(ctx context.Context) (client.PolicyEffect, error) {
	return client.TestPolicy.Do(ctx, p.client, client.PolicyTest{Pattern: auth.Everything, WithoutLists: p.endingLists})
}
