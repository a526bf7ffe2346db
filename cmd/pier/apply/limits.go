package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/internal/egress"
	"pier/internal/units"
)

// limits plans the change to the limits for owners. They can only be updated, not added or pruned.
func (p *planner) limits() []Change {
	if p.file.Limits == nil {
		return nil
	}

	change := Change{Action: actionChange, Kind: "cluster", Name: "limits"}
	lifetime, err := images.ParseRobotLifetime(p.file.Limits.RobotLifetime)
	if err != nil {
		p.reject(change, err)
		return nil
	}

	want := client.OwnerLimits{Public: p.file.Limits.Public, RobotLifetime: images.FormatRobotLifetime(lifetime)}
	for _, host := range p.file.Limits.Hosts {
		want.Hosts = append(want.Hosts, strings.ToLower(host))
	}
	slices.Sort(want.Hosts)
	want.Hosts = slices.Compact(want.Hosts)

	have := *p.current.Limits
	change.Details = differences(have, want)
	if len(change.Details) == 0 {
		return nil
	}

	if err := egress.Hosts(want.Hosts).Validate(); err != nil {
		p.reject(change, err)
		return nil
	}

	interim := client.OwnerLimits{Public: have.Public && want.Public, Hosts: intersection(have.Hosts, want.Hosts)}
	interim.RobotLifetime = want.RobotLifetime // No existing access depends on it, so it can change in the first step.
	change.stage = stageOf(len(differences(have, interim)) > 0, len(differences(interim, want)) > 0)
	if change.stage == stageSwitch {
		// The interim step is never optional, because the final request names only what the first one leaves to do.
		change.stage = stageWiden
		p.queue(change.addInterim(), client.SetOwnerLimits, limitsRequest(have, interim))
		have = interim
	}

	change.access.limits = &want
	p.queue(&change, client.SetOwnerLimits, limitsRequest(have, want))
	return []Change{change}
}

func limitsRequest(from, to client.OwnerLimits) client.OwnerLimitsChange {
	return client.OwnerLimitsChange{
		Public:        &to.Public,
		AllowHosts:    missing(to.Hosts, from.Hosts),
		RemoveHosts:   missing(from.Hosts, to.Hosts),
		RobotLifetime: cmp.Or(to.RobotLifetime, "unlimited"),
	}
}

// checkHost returns an error if the file is for a namespace, and the limits for owners forbid the host of a URL.
func (p *planner) checkHost(url string) error {
	if p.Namespace == "" {
		return nil
	}
	return images.OwnerLimits{Hosts: p.current.Limits.Hosts}.CheckURL(url)
}

// checkExpiry returns an error if the file is for a namespace, and the limits for owners forbid a robot's new expiry,
// which is a result of formatExpiry.
func (p *planner) checkExpiry(expiry string) error {
	if p.Namespace == "" {
		return nil
	}

	lifetime, err := images.ParseRobotLifetime(p.current.Limits.RobotLifetime)
	if err != nil {
		return err
	}

	expires, _ := units.ParseTime(expiry) // The empty text yields the zero time, which means never.
	return images.OwnerLimits{RobotLifetime: lifetime}.CheckRobotExpiry(expires, time.Now())
}

// readLimits returns the limits for owners, with the lifetime in the form that a file must have.
func readLimits(ctx context.Context, c *client.Client) (client.OwnerLimits, error) {
	limits, err := client.GetOwnerLimits.Do(ctx, c, client.None{})
	if lifetime, err := units.ParseDuration(limits.RobotLifetime); err == nil {
		limits.RobotLifetime = images.FormatRobotLifetime(lifetime)
	}
	return limits, err
}
