package apply

import (
	"context"
	"fmt"
	"strings"

	"pier/api/client"
)

// IsDestructive reports whether the change removes an entry, revokes logins, or deletes or blocks existing images. The
// user has to confirm such a change.
func (c Change) IsDestructive() bool {
	return c.Action == actionRemove || c.affectsImages || c.revokesLogins
}

// noteLoss adds a detail that says which existing images the change deletes or blocks.
func (c *Change) noteLoss(format string, args ...any) {
	c.Details = append(c.Details, fmt.Sprintf(format, args...))
	c.affectsImages = true
}

// noteEffect is like noteLoss, but the user needn't confirm a loss that the current policies cause as well.
func (c *Change) noteEffect(effect client.PolicyEffect, format string, args ...any) {
	c.Details = append(c.Details, fmt.Sprintf(format, args...))
	c.affectsImages = c.affectsImages || effect.NeedsConfirmation()
}

// noteIfImages notes a loss, unless no repository matches the pattern.
func (p *planner) noteIfImages(ctx context.Context, c *Change, pattern, loss string) error {
	page, err := client.ListRepositories.Do(ctx, p.client, client.RepositoriesRequest{Pattern: pattern})
	if len(page.Repositories) > 0 {
		c.noteLoss("%s", loss)
	}

	return err
}

// forecastDroppedKeys notes the policies under which images are blocked when their signer loses a key.
func (p *planner) forecastDroppedKeys(ctx context.Context, planned []Change) {
	for _, signer := range p.current.Signers {
		c := findChange(planned, signer.Name)
		if c == nil || !c.dropsKeys {
			continue
		}

		for _, pattern := range signer.Policies {
			loss := "blocks the images in " + pattern + " that only a removed key has signed"
			if err := p.noteIfImages(ctx, c, pattern, loss); err != nil {
				p.reject(*c, err)
			}
		}
	}
}

// forecastExclusions notes the mirrored repositories that new allow lists block.
func (p upstreamPlanner) forecastExclusions(ctx context.Context, planned []Change) {
	preview := func(request client.PlanRequest) (client.UpstreamChange, error) {
		return client.PlanUpstream.Do(ctx, p.client, request)
	}

	for i := range planned {
		c := &planned[i]
		if c.Action != actionChange {
			continue
		}

		// A preview can fail for a valid change that depends on an earlier one. checkAtNode rejects invalid changes.
		blocked, err := p.steps[c.Name].NewlyExcluded(preview)
		if err != nil {
			c.noteLoss("blocks the mirrored repositories that the allow list excludes")
		} else if len(blocked) > 0 {
			c.noteLoss("blocks repositories such as %s", strings.Join(blocked, " "))
		}
	}
}
