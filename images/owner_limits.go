package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/units"
)

// OwnerLimits holds what administrators allow the owners of namespaces to do. The zero value is the default.
// The limits can be tightened at any time, so check them when an object is used, not only when it is stored.
type OwnerLimits struct {
	// Public lets owners grant the pull permission to anonymous.
	Public bool `json:"public,omitempty"`
	// Hosts lists the hosts that the webhooks and trust rules of namespaces may name.
	Hosts egress.Hosts `json:"hosts,omitempty"`
	// RobotLifetime is how far ahead the expiry of a namespace's robot may be set, or 0 for no limit. Unlike the other
	// limits, it spares existing robots, because no record says how old they are.
	RobotLifetime time.Duration `json:"robot_lifetime,omitempty"`
}

// ReadOwnerLimits returns the current limits. It fails if they can't be read or decoded.
func ReadOwnerLimits(state *fsm.State) (OwnerLimits, error) {
	document, _, err := state.Document(fsm.KindLimits, fsm.OwnerLimitsName)
	if err != nil {
		return OwnerLimits{}, err
	}
	return DecodeOwnerLimits(document.Body)
}

// DecodeOwnerLimits decodes the stored limits. It returns the default for an empty body, and along with an error.
func DecodeOwnerLimits(body []byte) (OwnerLimits, error) {
	var limits OwnerLimits
	if len(body) == 0 {
		return limits, nil
	}

	if err := json.Unmarshal(body, &limits); err != nil {
		return OwnerLimits{}, fmt.Errorf("read the limits for owners: %w", err)
	}
	return limits, nil
}

// CheckURL returns an error unless a namespace's webhook or trust rule may name a URL. The error quotes only the host,
// because the rest of a URL can contain a secret.
func (l OwnerLimits) CheckURL(address string) error {
	if l.Hosts.Allows(address) {
		return nil
	}

	host := ""
	if u, err := url.Parse(address); err == nil {
		host = u.Host
	}
	return fmt.Errorf("the host %.255q is not allowed in namespaces; "+
		"an administrator can allow it with `pier access limits --allow-host`", host)
}

// ParseRobotLifetime parses a value for OwnerLimits.RobotLifetime. It returns 0 for "unlimited" and for the empty
// text, and an error for anything else that isn't a positive duration.
func ParseRobotLifetime(text string) (time.Duration, error) {
	if text == "" || units.IsUnlimited(text) {
		return 0, nil
	}

	lifetime, err := units.ParseLifetime(text)
	if errors.Is(err, units.ErrDuration) || (err == nil && lifetime == 0) {
		return 0, fmt.Errorf("robot lifetime %q: %w, or unlimited", text, units.ErrDuration)
	}
	if err != nil {
		return 0, fmt.Errorf("robot lifetime %q: %w", text, err)
	}
	return lifetime, nil
}

// FormatRobotLifetime is the inverse of ParseRobotLifetime. It returns "" if there is no limit.
func FormatRobotLifetime(lifetime time.Duration) string {
	if lifetime == 0 {
		return ""
	}
	return units.FormatLifetime(lifetime)
}

// CheckRobotExpiry returns an error unless a namespace's robot may get an expiry. The zero time means never.
func (l OwnerLimits) CheckRobotExpiry(expires, now time.Time) error {
	isTooLate := expires.IsZero() || expires.Sub(now) > l.RobotLifetime
	if l.RobotLifetime > 0 && isTooLate {
		return model.Blame("ttl", fmt.Errorf("the robots of namespaces must expire within %s; choose a shorter lifetime",
			units.FormatDuration(l.RobotLifetime)))
	}
	return nil
}

// AddForTeam stores a new document that belongs to the namespace team, or to one that is nested in it. namespaceOf
// returns the namespace of a stored document of the same kind.
//
// AddForTeam returns a *RequestError if MaxPerTeam or MaxForAllTeams has been reached, and otherwise the errors of
// GuardedLog.Propose.
func AddForTeam(
	ctx context.Context, log *propose.GuardedLog, caller propose.Caller, state *fsm.State,
	team pattern.Namespace, document fsm.Document, namespaceOf func(fsm.Document) pattern.Namespace,
) error {
	const maxAttempts = 10

	for range maxAttempts {
		if err := log.WaitLatest(ctx, caller); err != nil {
			return err
		}

		existing, err := state.Documents(document.Kind)
		if err != nil {
			return err
		}

		cmd := fsm.AddDocument{Document: document}
		var namespaces []pattern.Namespace
		for _, other := range existing {
			cmd.Newest = max(cmd.Newest, other.Generation)
			namespaces = append(namespaces, namespaceOf(other))
		}

		if err := checkCapacity(document.Kind, team, namespaces); err != nil {
			return err
		}

		if _, err := log.Propose(ctx, caller, cmd); !errors.Is(err, fsm.ErrDocumentChanged) {
			return err
		}
	}

	return fsm.ErrDocumentChanged
}

// checkCapacity returns an error unless the team may add a document. existing holds each stored document's namespace.
func checkCapacity(kind string, team pattern.Namespace, existing []pattern.Namespace) error {
	var ofTeam, ofAllTeams int
	for _, namespace := range existing {
		if namespace != "" {
			ofAllTeams++
		}
		if team.Includes(namespace) {
			ofTeam++
		}
	}

	switch {
	case ofTeam >= MaxPerTeam:
		return refuse(Conflict, "the namespace %s can have at most %d %ss; remove one first", team, MaxPerTeam, kind)
	case ofAllTeams >= MaxForAllTeams:
		return refuse(Conflict, "all namespaces together can have at most %d %ss; ask an administrator", MaxForAllTeams, kind)
	}
	return nil
}
