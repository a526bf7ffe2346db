package rotation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/cluster/transport"
)

// These are the steps of a rotation. Each step begins when every member has finished the previous one.
const (
	StepRoll = "roll" // The members switch to signing with the new secret.
	StepKeep = "keep" // The members keep accepting the old secrets until those expire.
	StepDone = "done" // The members drop the old secrets.
)

const (
	// maxSecrets limits how many secrets can be valid at once, because each one lengthens the certificate chain that nodes
	// present to clients.
	maxSecrets = 4
	// maxDropped limits how many fingerprints of dropped secrets are remembered. They only matter to a node that starts
	// with an old secret file.
	maxDropped = 32
	// maxTokenLifetime is the longest time for which a login token, which is signed with a secret, can be valid.
	maxTokenLifetime = 30 * 24 * time.Hour
)

var (
	// ErrRotating means that the operation conflicts with a rotation that is in progress.
	ErrRotating = errors.New("the cluster's secret is being replaced; " +
		"try again when `pier cluster secret status` reports that all nodes use the new one")
	// ErrSecretAlone is returned by Drop if the cluster has only its current secret.
	ErrSecretAlone = errors.New("there is no old secret to drop")
	// ErrNotReady means that a rotation can't start or advance. It is wrapped with the reason, such as a list of the
	// members that don't respond.
	ErrNotReady = errors.New("the cluster's secret can't be replaced now")
)

// State is the replicated record of which secrets the members should use. It identifies secrets only by fingerprint.
type State struct {
	Step string `json:"step"`
	// Begun is when the latest rotation was requested, as Unix time in milliseconds.
	Begun int64 `json:"begun"`
	// Secrets lists the valid secrets in the order in which members store them. The first is used to sign and encrypt.
	Secrets []WantedSecret `json:"secrets"`
	// Dropped holds the fingerprints of expired secrets, which members must delete.
	Dropped []string `json:"dropped,omitempty"`
	// Keep is how long old secrets stay valid after all members have switched to the new one, in milliseconds.
	Keep int64 `json:"keep"`
}

// WantedSecret identifies a secret that all members should accept.
type WantedSecret struct {
	Fingerprint string `json:"fingerprint"`
	// Until is when the secret expires, as Unix time in milliseconds. It is 0 if no expiry has been set.
	Until int64 `json:"until,omitempty"`
}

func (w WantedSecret) hasExpired(now time.Time) bool {
	return w.Until != 0 && w.Until <= now.UnixMilli()
}

// SatisfiedBy reports whether a node whose secrets have these fingerprints is up to date: it signs with the right
// secret, and has none of the dropped ones. Additional secrets are allowed, because the secret of the next rotation is
// distributed before the state mentions it.
func (s State) SatisfiedBy(fingerprints []string) bool {
	if len(fingerprints) == 0 || fingerprints[0] != s.Secrets[0].Fingerprint {
		return false
	}

	return !slices.ContainsFunc(fingerprints, s.hasDropped)
}

func (s State) hasDropped(fingerprint string) bool { return slices.Contains(s.Dropped, fingerprint) }

// WithoutRevoked returns those of a starting node's secrets that the cluster hasn't dropped. A state that has just been
// restored or recovered has had no leader to drop its expired secrets, so isDetached leaves those out too.
func (s State) WithoutRevoked(own transport.Secrets, isDetached bool) transport.Secrets {
	if isDetached && s.Step == StepKeep {
		s, _ = s.next(time.Now())
	}

	isRevoked := func(secret []byte) bool { return s.hasDropped(transport.Fingerprint(secret)) }
	return slices.DeleteFunc(slices.Clone(own), isRevoked)
}

// WouldRevive reports whether a standalone node with these secrets would undo a rotation. Such a node adopts secrets
// that don't match the state, and the first of them then never expires, although the rotation has replaced it.
func (s State) WouldRevive(own transport.Secrets) bool {
	if len(own) == 0 || s.isCurrent(own.Fingerprints()) {
		return false
	}

	signing := transport.Fingerprint(own[0])
	position := slices.IndexFunc(s.Secrets, func(secret WantedSecret) bool { return secret.Fingerprint == signing })
	return position > 0
}

// selectFrom returns the secrets in own that the state lists, in the state's order. It fails if the node lacks one of
// them.
func (s State) selectFrom(own transport.Secrets) (transport.Secrets, error) {
	var selected transport.Secrets
	for _, wanted := range s.Secrets {
		secret, ok := own.Find(wanted.Fingerprint)
		if !ok {
			return nil, fmt.Errorf("this node lacks the secret %s; copy another node's secret file", wanted.Fingerprint)
		}
		selected = append(selected, secret)
	}

	return selected, nil
}

// isCurrent reports whether the state is consistent with the fingerprints of a node's own secrets. It isn't if the node
// has lost one of the listed secrets, or if the state predates the secret that the node signs with.
func (s State) isCurrent(own []string) bool {
	isLost := func(secret WantedSecret) bool { return !slices.Contains(own, secret.Fingerprint) }
	signs := func(secret WantedSecret) bool { return secret.Fingerprint == own[0] }

	return !slices.ContainsFunc(s.Secrets, isLost) && slices.ContainsFunc(s.Secrets, signs)
}

// adopt returns a new State with a node's own secrets. All but the first expire when they were due to, or else after
// maxTokenLifetime. Dropped secrets stay dropped, and the old ones that the node lacks join them.
func (s State) adopt(own []string) State {
	adopted := State{Step: StepRoll, Begun: time.Now().UnixMilli(), Keep: maxTokenLifetime.Milliseconds()}
	if s.Step == StepRoll {
		adopted.Keep = s.Keep
	}
	for _, fingerprint := range own {
		adopted.Secrets = append(adopted.Secrets, WantedSecret{Fingerprint: fingerprint})
	}

	adopted.Dropped = slices.Clone(s.Dropped)
	for _, old := range s.Secrets[1:] {
		switch i := slices.Index(own, old.Fingerprint); {
		case i < 0:
			adopted.Dropped = append(adopted.Dropped, old.Fingerprint)
		case i > 0:
			adopted.Secrets[i].Until = old.Until
		}
	}

	return adopted
}

// next returns the state after the rotation's next step, or false if no step is due at the given time. The caller must
// check that every member has finished the current step.
func (s State) next(now time.Time) (State, bool) {
	s.Secrets = slices.Clone(s.Secrets)
	s.Dropped = slices.Clone(s.Dropped)

	switch s.Step {
	case StepRoll:
		s.expireOld(now.Add(time.Duration(s.Keep) * time.Millisecond))
		s.Step = StepKeep
		return s, true

	case StepKeep:
		droppedAny := s.dropExpired(now)
		if !droppedAny && len(s.Secrets) > 1 {
			return s, false
		}

		s.Dropped = s.Dropped[max(0, len(s.Dropped)-maxDropped):]
		if len(s.Secrets) == 1 {
			s.Step = StepDone
		}
		return s, true

	default:
		return s, false
	}
}

// dropExpired moves the expired secrets from s.Secrets to s.Dropped, and reports whether there were any.
func (s *State) dropExpired(now time.Time) (droppedAny bool) {
	expired := func(secret WantedSecret) bool { return secret.hasExpired(now) }

	for _, secret := range s.Secrets {
		if expired(secret) {
			s.Dropped = append(s.Dropped, secret.Fingerprint)
			droppedAny = true
		}
	}

	s.Secrets = slices.DeleteFunc(s.Secrets, expired)
	return droppedAny
}

// expireOld makes all secrets except the first expire at the deadline, unless they already expire sooner.
func (s *State) expireOld(deadline time.Time) {
	until := deadline.UnixMilli()
	for i := 1; i < len(s.Secrets); i++ {
		secret := &s.Secrets[i]
		if secret.Until == 0 || secret.Until > until {
			secret.Until = until
		}
	}
}
