package rotation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

// reportTimeout limits how long the Rotator waits for other members to respond.
const reportTimeout = 2 * time.Second

// Store keeps the rotation's State in the replicated state.
type Store interface {
	// Rotation returns this node's copy of the State and its generation, a version number that changes with every
	// update. The generation is 0 if the secret has never been rotated.
	Rotation() (state State, generation uint64, err error)
	// PutRotation replaces the State if it still has the given generation, and returns ErrRotating otherwise.
	PutRotation(ctx context.Context, next State, generation uint64) error
}

// Cluster is the part of a cluster node that a Rotator depends on.
type Cluster interface {
	// ReadIndex waits until the local state is up to date.
	ReadIndex(ctx context.Context) error
	// MembershipError returns an error if this node was removed from the cluster.
	MembershipError() error
	// Leading reports whether this node is the leader.
	Leading() bool
	// Standalone reports whether this node is the only member, or has just been recovered.
	Standalone() bool

	// CallBegin calls Rotator.Begin on the leader, and retries if the leader changes. It returns ErrRotating and
	// ErrNotReady without retrying.
	CallBegin(ctx context.Context, request Request) error
	// CallAccept calls Rotator.Accept on the given member.
	CallAccept(ctx context.Context, id model.NodeID, secret []byte) error
	// Reports asks all members which secrets they use, and whether they have a problem. It leaves Member.Done unset.
	Reports(ctx context.Context) []Member

	// PutAsLeader calls decide and stores the State that it returns, while holding back all membership changes. It fails
	// if this node loses leadership, and returns ErrNotReady if a membership change in progress takes too long.
	PutAsLeader(ctx context.Context, decide func(context.Context) (next State, generation uint64, err error)) error

	// UseSecrets passes new secrets to all components of the node that derive keys from them.
	UseSecrets(transport.Secrets) error
	// Reconnect replaces the connections to other members with connections that use the current secret.
	Reconnect()
}

// Config holds the settings of a Rotator.
type Config struct {
	// Secrets are the node's secrets at startup, as read from File.
	Secrets transport.Secrets
	// Recovered is true if the node has just been restored or recovered.
	Recovered bool
	// File is the path of the node's secret file.
	File string
	// Grace is the minimum time for which an old secret stays valid after all nodes have switched to the new one.
	Grace time.Duration
	// Interval is how often Run checks the replicated state.
	Interval time.Duration
	Logger   *slog.Logger
	// LogFault logs a problem. It is called at every check while the problem lasts, so it should suppress repetitions.
	LogFault func(message string, err error)
}

// Rotator holds a node's secrets, and takes part in rotating them. It is safe for concurrent use.
type Rotator struct {
	cfg      Config
	store    Store
	cluster  Cluster
	changing sync.Mutex // serializes changes to this node's secrets
	inUse    atomic.Pointer[secretsInUse]
	fault    atomic.Pointer[error]
}

// secretsInUse keeps the fingerprints beside their secrets. Every probe from a peer asks for them, and each takes the
// derivation of a key to compute.
type secretsInUse struct {
	secrets      transport.Secrets
	fingerprints []string
}

// New returns a Rotator that starts out with cfg.Secrets. The Rotator takes part in rotations once Run is called.
func New(cfg Config, store Store, cluster Cluster) *Rotator {
	r := &Rotator{cfg: cfg, store: store, cluster: cluster}
	r.setSecrets(cfg.Secrets)
	r.fault.Store(new(error))
	return r
}

// Secrets returns the secrets that this node currently accepts, starting with the one that it signs with.
func (r *Rotator) Secrets() transport.Secrets { return r.inUse.Load().secrets }

// Fingerprints returns the fingerprints of Secrets, in the same order. The caller must not modify the result.
func (r *Rotator) Fingerprints() []string { return r.inUse.Load().fingerprints }

func (r *Rotator) setSecrets(secrets transport.Secrets) {
	r.inUse.Store(&secretsInUse{secrets: secrets, fingerprints: secrets.Fingerprints()})
}

// Fault returns the error that keeps this node from following the current rotation, or nil if there is none.
func (r *Rotator) Fault() error { return *r.fault.Load() }

// State returns this node's copy of the rotation state, and its generation (version number). If the secret has never
// been rotated, the result lists only this node's secret, which all members share. State fails if the local state can't
// be read.
func (r *Rotator) State() (State, uint64, error) {
	state, generation, err := r.store.Rotation()
	if len(state.Secrets) == 0 {
		state.Secrets = []WantedSecret{{Fingerprint: r.Fingerprints()[0]}}
	}

	return state, generation, err
}

// Request asks the leader to start a rotation.
type Request struct {
	// Keep is how long the old secrets should stay valid after all nodes have switched to the new one.
	Keep time.Duration
	// Begun is the time of the request, as Unix time in milliseconds. It also identifies the request, so that a retry
	// doesn't start a second rotation.
	Begun int64
}

// Rotate starts a rotation to a new random secret, and returns without waiting for it to finish. After all nodes have
// switched, they accept the old secrets for the time given by keep, or for Config.Grace if that is longer.
//
// Rotate returns ErrRotating if the nodes are still switching to the secret of an earlier rotation. It returns
// ErrNotReady if a member isn't ready, or if too many old secrets are still valid.
func (r *Rotator) Rotate(ctx context.Context, keep time.Duration) error {
	request := Request{Keep: keep, Begun: time.Now().UnixMilli()}
	beginErr := r.cluster.CallBegin(ctx, request)

	// Check the outcome even after an error. The rotation may have started, with the response lost and the retry rejected.
	if err := r.cluster.ReadIndex(ctx); err != nil {
		return cmp.Or(beginErr, err)
	}

	if state, _, _ := r.State(); state.Begun == request.Begun {
		return nil
	}

	return beginErr
}

// Begin is the part of Rotate that runs on the leader. It generates the new secret, distributes it, and records the
// first step. Like Rotate, it returns ErrRotating or ErrNotReady if the rotation can't start.
func (r *Rotator) Begin(ctx context.Context, request Request) error {
	return r.advance(ctx, func(state State, members []Member) (State, error) {
		if state.Step == StepRoll || state.Begun == request.Begun {
			return state, ErrRotating
		}
		if len(state.Secrets) >= maxSecrets {
			return state, fmt.Errorf("%w: too many old secrets are still valid; run `pier cluster secret drop`",
				ErrNotReady)
		}

		secret := transport.NewSecret()
		if err := r.distribute(ctx, members, secret); err != nil {
			return state, err
		}

		state.Secrets = append([]WantedSecret{{Fingerprint: transport.Fingerprint(secret)}}, state.Secrets...)
		state.Step = StepRoll
		state.Begun = request.Begun
		state.Keep = max(request.Keep, r.cfg.Grace).Milliseconds()
		return state, nil
	})
}

// advance calls decide with the current state, and stores the state that it returns. It fails if a member hasn't
// finished the current step, or if this node loses leadership.
//
// No node can miss the step: membership changes are held back while advance runs, and CheckJoin rejects any node that
// tries to join later without the required secrets.
func (r *Rotator) advance(ctx context.Context, decide func(state State, members []Member) (State, error)) error {
	return r.cluster.PutAsLeader(ctx, func(ctx context.Context) (State, uint64, error) {
		if err := r.cluster.ReadIndex(ctx); err != nil {
			return State{}, 0, err
		}

		state, generation, err := r.State()
		if err != nil {
			return State{}, 0, err
		}

		members := r.askMembers(ctx, state)
		if err := checkAllDone(members); err != nil {
			return State{}, 0, err
		}

		next, err := decide(state, members)
		return next, generation, err
	})
}

// checkAllDone returns ErrNotReady if any members haven't finished the current step. The error lists each of them on
// its own line.
func checkAllDone(members []Member) error {
	var faults []error
	for _, member := range members {
		if !member.Done {
			faults = append(faults, fmt.Errorf("%s: %s", member.Name, member.Fault))
		}
	}
	if len(faults) == 0 {
		return nil
	}

	return fmt.Errorf("%w; repair these nodes, or remove them with `pier cluster remove`:\n%w",
		ErrNotReady, errors.Join(faults...))
}

// distribute sends a new secret to all members, so that every member accepts it before any member signs with it. If the
// rotation fails afterwards, the unused secret does no harm, and the next rotation discards it.
func (r *Rotator) distribute(ctx context.Context, members []Member, secret []byte) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	peerrpc.Each(members, func(i int, member Member) {
		if err := r.cluster.CallAccept(ctx, member.ID, secret); err != nil {
			members[i].Done = false
			members[i].Fault = err.Error()
		}
	})

	return checkAllDone(members)
}

// Accept makes this node accept a new secret, without signing with it yet. It keeps all existing secrets, even unused
// ones, because another leader may have just distributed one of them. Accept fails if the secret is too short or the
// secret file can't be written.
func (r *Rotator) Accept(secret []byte) error {
	if len(secret) < transport.MinSecret {
		return errors.New("the new secret is too short")
	}

	r.changing.Lock()
	defer r.changing.Unlock()

	return r.use(append(slices.Clone(r.Secrets()), secret))
}

// Drop shortens the remaining lifetime of the old secrets to Config.Grace. It returns ErrSecretAlone if there are no
// old secrets, and ErrRotating if the rotation state was changed concurrently.
func (r *Rotator) Drop(ctx context.Context) error {
	if err := r.cluster.ReadIndex(ctx); err != nil {
		return err
	}

	state, generation, err := r.State()
	if err != nil {
		return err
	}
	if len(state.Secrets) < 2 {
		return ErrSecretAlone
	}

	// During StepRoll some nodes still sign with an old secret, so the grace period starts only with the next step.
	state.Secrets = slices.Clone(state.Secrets)
	state.Keep = r.cfg.Grace.Milliseconds()
	if state.Step != StepRoll {
		state.expireOld(time.Now().Add(r.cfg.Grace))
	}

	return r.store.PutRotation(ctx, state, generation)
}

// Run keeps this node's secrets in line with the replicated state until ctx is canceled. On the leader, it also starts
// each step of a rotation when it is due. Run logs errors and retries, and always returns nil.
func (r *Rotator) Run(ctx context.Context) error {
	var (
		caughtUp           bool
		followedGeneration uint64
		lastStepAttempt    time.Time
	)

	wait.Every(ctx, r.cfg.Interval, func() {
		// A node that is still replaying its log would see old rotations, which don't list the newest secret. Waiting is
		// safe, because the other members accept this node's secrets in the meantime.
		if !caughtUp {
			caughtUp = r.cluster.ReadIndex(ctx) == nil
		}
		if !caughtUp || r.cluster.MembershipError() != nil {
			return
		}

		state, generation, err := r.reconcile(ctx)
		r.fault.Store(&err)
		if err != nil {
			r.cfg.LogFault("can't follow the rotation of the cluster's secret", err)
			return
		}

		if generation != followedGeneration && state.Step != StepRoll {
			r.cluster.Reconnect() // The open connections may have been authenticated with an old secret.
		}
		followedGeneration = generation

		_, stepIsDue := state.next(time.Now())
		if stepIsDue && r.cluster.Leading() && time.Since(lastStepAttempt) > r.cfg.Interval {
			lastStepAttempt = time.Now()
			if err := r.startStep(ctx, state); err != nil {
				r.cfg.LogFault("the rotation of the cluster's secret can't continue yet", err)
			}
		}
	})

	return nil
}

// reconcile makes this node's secrets and the replicated state agree. It normally changes the secrets, but a standalone
// node that can't do so overwrites the state instead. reconcile returns the resulting state and the generation that it
// read.
func (r *Rotator) reconcile(ctx context.Context) (State, uint64, error) {
	state, generation, err := r.State()
	if r.lostSecret(state) {
		r.cfg.Logger.Warn("adopting this node's cluster secrets, which differ from those that its state lists",
			"remedy", "if the secret file predates a rotation, run `pier cluster secret rotate` again")

		state = state.adopt(r.Fingerprints())
		return state, generation, r.store.PutRotation(ctx, state, generation)
	}
	if err != nil {
		return state, generation, err
	}

	return state, generation, r.follow(state)
}

// startStep starts the next step of the rotation if every member has finished the current one.
func (r *Rotator) startStep(ctx context.Context, state State) error {
	// advance makes the same check, but blocks membership changes while it waits. Checking here first lets the operator
	// remove a member that doesn't respond.
	if err := checkAllDone(r.askMembers(ctx, state)); err != nil {
		return err
	}

	return r.advance(ctx, func(latest State, _ []Member) (State, error) {
		next, due := latest.next(time.Now())
		if !due {
			return latest, ErrRotating // Another leader has already started the step.
		}
		return next, nil
	})
}

// follow makes this node use the secrets that state lists.
func (r *Rotator) follow(state State) error {
	r.changing.Lock()
	defer r.changing.Unlock()

	if state.SatisfiedBy(r.Fingerprints()) {
		return nil
	}

	secrets, err := state.selectFrom(r.Secrets())
	if err != nil {
		return err
	}
	if err := r.use(secrets); err != nil {
		return err
	}

	r.cfg.Logger.Info("the cluster's secrets have changed",
		"step", state.Step, "signs", state.Secrets[0].Fingerprint, "accepted", len(secrets))
	return nil
}

// use saves secrets to the secret file and then starts using them. In this order, a node that crashes at any point
// restarts with secrets that the other nodes accept. The caller must hold r.changing.
func (r *Rotator) use(secrets transport.Secrets) error {
	// A read-only file must not keep a dropped secret valid. The next start ignores that secret too.
	onlyDrops := len(secrets) < len(r.Secrets()) && slices.Equal(secrets[0], r.Secrets()[0])

	if err := transport.SaveSecrets(r.cfg.File, secrets); err != nil && !onlyDrops {
		return fmt.Errorf("the node's secret file %s can't be replaced (%w); "+
			"put it in a directory where the node can write, and don't mount it as a single file", r.cfg.File, err)
	}

	if err := r.cluster.UseSecrets(secrets); err != nil {
		return fmt.Errorf("use the new secrets: %w", err)
	}

	r.setSecrets(secrets)
	return nil
}

// lostSecret reports whether this is a standalone node whose secrets don't match the state. No other node can supply
// the missing secrets, so such a node carries on with the ones that it has.
func (r *Rotator) lostSecret(state State) bool {
	// If a backup predates the first rotation, nothing else would ever end the old secret.
	missedRotation := r.cfg.Recovered && state.Step == "" && len(r.cfg.Secrets) > 1
	return r.cluster.Standalone() && (missedRotation || !state.isCurrent(r.Fingerprints()))
}

// AcceptsRevoked reports whether this node still accepts a secret that the cluster has dropped, as it does for a moment
// after it has joined with an old secret file.
func (r *Rotator) AcceptsRevoked() bool {
	state, _, _ := r.State()
	return slices.ContainsFunc(r.Fingerprints(), state.hasDropped)
}

// CheckFile returns an error unless a restart with the secret file at path would keep this node's secrets. The file
// needn't equal them: it is ahead during a rotation, and a read-only file keeps the revoked secrets.
func (r *Rotator) CheckFile(path string) error {
	inUse := r.inUse.Load()
	state, _, _ := r.State()

	secrets, err := transport.LoadSecrets(path)
	if err != nil {
		return err
	}
	if inUse != r.inUse.Load() {
		return nil // A rotation has just rewritten the file.
	}

	stored := state.WithoutRevoked(secrets, false).Fingerprints()
	isLost := func(wanted WantedSecret) bool {
		isNeeded := slices.Contains(inUse.fingerprints, wanted.Fingerprint) && !wanted.hasExpired(time.Now())
		return isNeeded && !slices.Contains(stored, wanted.Fingerprint)
	}

	signsWithKnown := len(stored) > 0 && slices.Contains(inUse.fingerprints, stored[0])
	if !signsWithKnown || slices.ContainsFunc(state.Secrets, isLost) {
		return fmt.Errorf("%s differs from the cluster secret in use", path)
	}

	return nil
}

// CheckJoin returns ErrRotating if a joining node lacks one of the cluster's secrets. fingerprints identifies the
// secrets that the node has. The node could never get a missing secret later, because a secret is distributed only when
// its rotation begins. self is true if the request comes from this node, to change its own address.
func (r *Rotator) CheckJoin(self bool, fingerprints []string) error {
	state, _, err := r.State()
	if !self && r.lostSecret(state) {
		return ErrRotating // The join can be retried once Run has recorded this node's own secrets in the state.
	}
	if err != nil {
		return err
	}

	for _, secret := range state.Secrets {
		if !slices.Contains(fingerprints, secret.Fingerprint) {
			return fmt.Errorf("%w; the new node lacks a secret: give it a new invite or a member's secret file",
				ErrRotating)
		}
	}

	return nil
}

// SecretsForInvite returns the secrets to hand to an invited node. It returns ErrRotating while members are still
// switching to a new secret, so that an invite from before the rotation can't be used to obtain that secret.
func (r *Rotator) SecretsForInvite() (transport.Secrets, error) {
	state, _, err := r.State()
	if err != nil {
		return nil, err
	}

	if state.Step == StepRoll || !state.SatisfiedBy(r.Fingerprints()) {
		return nil, ErrRotating
	}

	return state.selectFrom(r.Secrets())
}

// Status describes the progress of a rotation across the cluster.
type Status struct {
	State
	Waits bool // whether the next step is due, and only waits for all nodes to finish the current one
	Nodes []Member
}

// Member describes the progress of a rotation on one member.
type Member struct {
	ID      model.NodeID
	Name    string
	Done    bool     // whether the member has finished the current step
	Secrets []string // fingerprints of the member's secrets; empty if it didn't respond
	Fault   string   // what keeps the member from finishing the step, if anything
}

// Status returns the rotation state and the progress of every member. It waits at most two seconds for the members, and
// fails only if the local state can't be read.
func (r *Rotator) Status(ctx context.Context) (Status, error) {
	state, _, err := r.State()
	if err != nil {
		return Status{}, err
	}

	_, stepIsDue := state.next(time.Now())
	return Status{State: state, Waits: stepIsDue, Nodes: r.askMembers(ctx, state)}, nil
}

// askMembers asks every member for its secrets, and marks a member as done if its secrets satisfy state.
func (r *Rotator) askMembers(ctx context.Context, state State) []Member {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	members := r.cluster.Reports(ctx)
	for i := range members {
		member := &members[i]
		member.Done = state.SatisfiedBy(member.Secrets)
		if !member.Done && member.Fault == "" {
			member.Fault = "the node has not switched to the cluster's current secrets"
		}
	}

	return members
}
