package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/model"
)

// ownerLimits shows and changes what the owners of namespaces may do.
type ownerLimits struct {
	accessGuard
	webhooks *webhook.Webhooks
}

func (o ownerLimits) routes() []route {
	return []route{
		callRoute(client.GetOwnerLimits, latest(o.show)),
		callRoute(client.SetOwnerLimits, latest(o.set)),
	}
}

func (o ownerLimits) show(_ context.Context, s *access.Session, _ client.None) (client.OwnerLimits, error) {
	o.warn(s)

	limits, err := images.ReadOwnerLimits(o.state)
	return describeOwnerLimits(limits), err
}

// warn names the caller's grants, trust rules, webhooks and robots that exceed the limits, as far as they can be read.
func (o ownerLimits) warn(s *access.Session) {
	snapshot, err := o.access.Snapshot()
	if err != nil {
		return
	}

	hooks, _ := o.webhooks.Status()
	hooks = slices.DeleteFunc(hooks, func(w webhook.Status) bool { return !s.Owns(w.Namespace) })

	warnOfSuspended(s, slices.Concat(
		suspendedGrants(snapshot, s.Manages), suspendedRules(snapshot, s.Manages), suspendedWebhooks(hooks)))

	var longLived []string
	for _, robot := range snapshot.Stored.Principals {
		namespace := namespaceOfAccount(snapshot.Stored, robot.Name)
		if namespace == "" || !s.Owns(namespace) {
			continue
		}

		if snapshot.OwnerLimits.CheckRobotExpiry(fsm.FromMillis(robot.Expires), o.access.Now()) != nil {
			longLived = append(longLived, fmt.Sprintf(
				"the robot %s outlives the limit; shorten its lifetime with `pier robot extend %s --expires %s`",
				robot.Name, robot.Name, images.FormatRobotLifetime(snapshot.OwnerLimits.RobotLifetime)))
		}
	}
	s.Request.Advise(longLived, "`pier robot ls`")
}

func describeOwnerLimits(limits images.OwnerLimits) client.OwnerLimits {
	return client.OwnerLimits{
		Public:        limits.Public,
		Hosts:         toStrings(limits.Hosts),
		RobotLifetime: images.FormatRobotLifetime(limits.RobotLifetime),
	}
}

func (o ownerLimits) set(
	ctx context.Context, s *access.Session, in client.OwnerLimitsChange,
) (client.OwnerLimits, error) {
	document, _, err := o.state.Document(fsm.KindLimits, fsm.OwnerLimitsName)
	if err != nil {
		return client.OwnerLimits{}, err
	}

	// Limits that can't be decoded allow nothing, and this call is the way to replace them.
	limits, _ := images.DecodeOwnerLimits(document.Body)
	if err := changeOwnerLimits(&limits, in); err != nil {
		return client.OwnerLimits{}, invalid(err)
	}

	// After a rollback to version 0.2.0, the lifetime would be ignored.
	if limits.RobotLifetime > 0 && o.state.Level() < fsm.FirstFinalizedLevel {
		return client.OwnerLimits{}, model.ErrNotFinalized
	}

	body, err := json.Marshal(limits)
	if err != nil {
		return client.OwnerLimits{}, err
	}
	if _, err := s.Propose(ctx, fsm.SetOwnerLimits{Body: body, Expected: document.Generation}); err != nil {
		return client.OwnerLimits{}, err
	}

	// The limits are stored, so a failure to list their consequences doesn't fail the call.
	if err := s.Wait(ctx, propose.LatestOrStale); err == nil {
		o.warn(s)
	}
	return describeOwnerLimits(limits), nil
}

func changeOwnerLimits(limits *images.OwnerLimits, in client.OwnerLimitsChange) error {
	if in.Public != nil {
		limits.Public = *in.Public
	}

	if in.RobotLifetime != "" {
		lifetime, err := images.ParseRobotLifetime(in.RobotLifetime)
		if err != nil {
			return err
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
	return limits.Hosts.Validate()
}
