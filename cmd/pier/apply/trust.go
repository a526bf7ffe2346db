package apply

import (
	"errors"
	"fmt"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/internal/cafile"
)

// trust plans the changes to trust rules.
func (p *planner) trust() changes {
	hasRobot := p.hasRobot()

	return section[client.TrustRule]{
		kind:  "trust",
		want:  p.file.Trust,
		have:  p.current.Trust,
		taken: p.current.others.Trust,
		limit: p.limitFor(sso.MaxRules, auth.MaxNamespaceRules),
		name:  func(r client.TrustRule) string { return r.Name },
		put: func(c *Change, old *client.TrustRule, r client.TrustRule) error {
			if !hasRobot(r.Robot) {
				return fmt.Errorf("no robot %.80q; add it to the robots section", r.Robot)
			}

			r.Namespace = string(p.Namespace)
			_, ruleErr := sso.ParseRule(r, 0)
			if err := errors.Join(auth.CheckName(r.Name), p.Namespace.CheckName(r.Name), ruleErr); err != nil {
				return err
			}

			switch {
			case old == nil:
				c.stage = stageWiden
			case p.isCallersRobot(old.Robot):
				c.stage = stageCaller
			default:
				c.stage = stageSwitch
				p.queue(c.addInterim(), client.RemoveTrustRule, client.NameRequest{Name: r.Name})
			}

			c.compare(old, r)
			if old != nil && len(c.Details) == 0 {
				return nil
			}
			if r.Overrides() != "" && p.current.seenByOwner() {
				return auth.ErrTrustOverrides
			}

			c.needsAccessControl = true
			p.queue(c, client.AddTrustRule, client.TrustRequest{Rule: r, Replace: old != nil})
			return errors.Join(p.checkHost(r.Issuer), cafile.Check(r.CA), checkStorable(c, r))
		},
		remove: func(c *Change, r client.TrustRule) error {
			if p.isCallersRobot(r.Robot) {
				return p.lockout()
			}

			p.queue(c, client.RemoveTrustRule, client.NameRequest{Name: r.Name})
			return nil
		},
	}.plan(p)
}
