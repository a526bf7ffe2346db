package rotation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/cluster/transport"
)

// The steps of a rotation. Each begins when every member has finished the one before.
const (
	StepRoll = "roll" // all members use the new secret
	StepKeep = "keep" // older secrets are accepted until they expire
	StepDone = "done" // the older secrets are dropped
)

const (
	// maxSecrets bounds the accepted secrets: with each of them, the certificate chain for clients gets longer.
	maxSecrets = 4
	// maxDropped bounds the fingerprints of dropped secrets. Only a node that joins with an old secret file needs them.
	maxDropped = 32
)

// Errors that callers can recognize with errors.Is.
var (
	ErrRotating = errors.New("the cluster's secret is being replaced; " +
		"try again when `pier cluster secret status` reports that all nodes use the new one")
	ErrSecretAlone = errors.New("there is no old secret to drop")
	// ErrNotReady comes with the reasons, such as the members that don't answer.
	ErrNotReady = errors.New("the cluster's secret can't be replaced now")
)

// State is the replicated state of the cluster's secrets. It has their fingerprints, never a secret.
type State struct {
	Step  string `json:"step"`
	Begun int64  `json:"begun"` // in milliseconds since 1970
	// Secrets are in the order of each member's file: the first signs and encrypts, all verify.
	Secrets []WantedSecret `json:"secrets"`
	// Dropped are the fingerprints of secrets that members must forget.
	Dropped []string `json:"dropped,omitempty"`
	// Keep is how long older secrets are accepted after all members use the new one, in milliseconds.
	Keep int64 `json:"keep"`
}

// WantedSecret is a secret that members accept.
type WantedSecret struct {
	Fingerprint string `json:"fingerprint"`
	Until       int64  `json:"until,omitempty"` // in milliseconds since 1970; 0 if it has no end yet
}

// SatisfiedBy reports whether a node with these secrets has nothing to change. The node may also have a secret that the
// rotation doesn't name yet: the next rotation is stored only after all members have its secret.
func (r State) SatisfiedBy(fingerprints []string) bool {
	return len(fingerprints) > 0 && fingerprints[0] == r.Secrets[0].Fingerprint &&
		!slices.ContainsFunc(r.Dropped, func(d string) bool { return slices.Contains(fingerprints, d) })
}

// selectFrom returns those of a node's secrets that the rotation names, in its order. It returns an error if the node
// lacks one of them.
func (r State) selectFrom(have transport.Secrets) (transport.Secrets, error) {
	var out transport.Secrets
	for _, s := range r.Secrets {
		secret, ok := have.Find(s.Fingerprint)
		if !ok {
			return nil, fmt.Errorf("this node lacks the secret %s; copy another node's secret file", s.Fingerprint)
		}
		out = append(out, secret)
	}
	return out, nil
}

// isCurrent reports whether a node with these secrets can follow the rotation in its state. It can't if the node has
// lost a secret, or if the state is older than the node's first secret.
func (r State) isCurrent(own transport.Secrets) bool {
	wanted, _ := r.selectFrom(own)
	_, ok := wanted.Find(transport.Fingerprint(own[0]))
	return ok
}

// startWith returns the rotation of a node that goes on with its own secrets. All except the first expire after 30
// days, the longest lifetime of a login.
func startWith(own transport.Secrets) State {
	r := State{Step: StepRoll, Begun: time.Now().UnixMilli(), Keep: (30 * 24 * time.Hour).Milliseconds()}
	for _, f := range own.Fingerprints() {
		r.Secrets = append(r.Secrets, WantedSecret{Fingerprint: f})
	}
	return r
}

// next returns the rotation after the next step, or false if that step isn't due. The caller checks that every member
// has finished the current step.
func (r State) next(now time.Time) (State, bool) {
	r.Secrets, r.Dropped = slices.Clone(r.Secrets), slices.Clone(r.Dropped)
	switch r.Step {
	case StepRoll:
		r.expireOld(now.Add(time.Duration(r.Keep) * time.Millisecond))
		r.Step = StepKeep
	case StepKeep:
		before := len(r.Secrets)
		r.Secrets = slices.DeleteFunc(r.Secrets, func(s WantedSecret) bool {
			expired := s.Until != 0 && s.Until <= now.UnixMilli()
			if expired {
				r.Dropped = append(r.Dropped, s.Fingerprint)
			}
			return expired
		})
		if len(r.Secrets) == before && before > 1 {
			return r, false
		}
		r.Dropped = r.Dropped[max(0, len(r.Dropped)-maxDropped):]
		if len(r.Secrets) == 1 {
			r.Step = StepDone
		}
	default:
		return r, false
	}
	return r, true
}

// expireOld makes all secrets except the first expire at the given time, unless they expire earlier.
func (r *State) expireOld(at time.Time) {
	for i := range r.Secrets {
		if s := &r.Secrets[i]; i > 0 && (s.Until == 0 || s.Until > at.UnixMilli()) {
			s.Until = at.UnixMilli()
		}
	}
}
