package admin

import (
	"context"
	"fmt"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/webhook"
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

func (o ownerLimits) show(_ context.Context, s *httpguard.Session, _ client.None) (client.OwnerLimits, error) {
	o.warn(s)

	limits, err := images.ReadOwnerLimits(o.state)
	return describeOwnerLimits(limits), err
}

// warn names the caller's grants, trust rules, webhooks and robots that exceed the limits, as far as they can be read.
func (o ownerLimits) warn(s *httpguard.Session) {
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
		namespace := accounts.NamespaceOfAccount(snapshot.Stored, robot.Name)
		if namespace == "" || !s.Owns(namespace) {
			continue
		}

		if snapshot.OwnerLimits.CheckRobotExpiry(fsm.FromMillis(robot.Expires), o.access.Now()) != nil {
			longLived = append(longLived, fmt.Sprintf(
				"the robot %s outlives the limit; shorten its lifetime with `pier robot extend %s --expires %s`",
				robot.Name, robot.Name, images.FormatRobotLifetime(snapshot.OwnerLimits.RobotLifetime)))
		}
	}
	s.Advise(longLived, "`pier robot ls`")
}

func describeOwnerLimits(limits images.OwnerLimits) client.OwnerLimits {
	return client.OwnerLimits{
		Public:        limits.Public,
		Hosts:         toStrings(limits.Hosts),
		RobotLifetime: images.FormatRobotLifetime(limits.RobotLifetime),
	}
}

func (o ownerLimits) set(
	ctx context.Context, s *httpguard.Session, in client.OwnerLimitsChange,
) (client.OwnerLimits, error) {
	limits, err := o.accounts.SetOwnerLimits(ctx, s, in)
	if err != nil {
		return client.OwnerLimits{}, err
	}

	// The limits are stored, so a failure to list their consequences doesn't fail the call.
	if err := s.Wait(ctx, propose.LatestOrStale); err == nil {
		o.warn(s)
	}
	return describeOwnerLimits(limits), nil
}
