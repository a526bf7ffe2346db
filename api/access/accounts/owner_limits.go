package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// SetOwnerLimits changes what the owners of namespaces may do, and returns the new limits.
func (a *Accounts) SetOwnerLimits(
	ctx context.Context, s Session, in client.OwnerLimitsChange,
) (images.OwnerLimits, error) {
	document, _, err := a.state.Document(fsm.KindLimits, fsm.OwnerLimitsName)
	if err != nil {
		return images.OwnerLimits{}, err
	}

	// Limits that can't be decoded allow nothing, and this call is the way to replace them.
	limits, _ := images.DecodeOwnerLimits(document.Body)
	if err := changeOwnerLimits(&limits, in); err != nil {
		return images.OwnerLimits{}, invalid(err)
	}

	body, err := json.Marshal(limits)
	if err != nil {
		return images.OwnerLimits{}, err
	}
	if _, err := s.Propose(ctx, fsm.SetOwnerLimits{Body: body, Expected: document.Generation}); err != nil {
		return images.OwnerLimits{}, err
	}
	return limits, nil
}

func changeOwnerLimits(limits *images.OwnerLimits, in client.OwnerLimitsChange) error {
	if in.Public != nil {
		limits.Public = *in.Public
	}

	if in.RobotLifetime != "" {
		lifetime, err := images.ParseRobotLifetime(in.RobotLifetime)
		if err != nil {
			return model.Blamef("robot-lifetime", err, "%v", errors.Unwrap(err))
		}
		limits.RobotLifetime = lifetime
	}

	for _, host := range in.RemoveHosts {
		i := slices.Index(limits.Hosts, strings.ToLower(host))
		if i < 0 {
			return fmt.Errorf("%.80q is not among the allowed hosts; `pier access limits` lists them", host)
		}
		limits.Hosts = slices.Delete(limits.Hosts, i, i+1)
	}

	limits.Hosts = append(limits.Hosts, convertAll(in.AllowHosts, strings.ToLower)...)
	slices.Sort(limits.Hosts)
	limits.Hosts = slices.Compact(limits.Hosts)
	return model.Blame("allow", limits.Hosts.Validate())
}
