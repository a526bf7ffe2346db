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
	"pier/internal/wait"
)

// reportTimeout bounds the wait for members that don't answer.
const reportTimeout = 2 * time.Second

// Store keeps the rotation in the replicated state.
type Store interface {
	// Rotation returns the local state's rotation and its generation, which is 0 when there was none yet.
	Rotation() (State, uint64, error)
	// PutRotation replaces the rotation if the stored generation equals was, and returns ErrRotating otherwise.
	PutRotation(ctx context.Context, next State, was uint64) error
}

// Cluster is what a Rotator needs from its node.
type Cluster interface {
	// ReadIndex waits until the local state is up to date.
	ReadIndex(ctx context.Context) error
	// MembershipError returns an error if this node was removed.
	MembershipError() error
	// Leading reports whether this node leads.
	Leading() bool
	// Standalone reports whether this node is the only member, or was recovered.
	Standalone() bool
	// CallBegin calls Begin on the leader, again if the leader changes. It passes on ErrRotating and ErrNotReady.
	CallBegin(ctx context.Context, request Request) error
	// CallAccept calls Accept on a member.
	CallAccept(ctx context.Context, id model.NodeID, secret []byte) error
	// Reports asks all members for their secrets and faults. It doesn't set Done.
	Reports(ctx context.Context) []Member
	// PutAsLeader stores the result of decide, unless this node has stopped leading. The members don't change
	// meanwhile. It returns ErrNotReady if a change of members takes too long.
	PutAsLeader(ctx context.Context, decide func(context.Context) (next State, was uint64, err error)) error
	// UseSecrets gives secrets to all parts of the node that derive keys from them.
	UseSecrets(transport.Secrets) error
	// Reconnect replaces the connections to other members.
	Reconnect()
}

// Config has the settings of a Rotator.
type Config struct {
	Secrets  transport.Secrets // as File has them
	File     string
	Grace    time.Duration // an old secret is accepted at least for this long after all nodes use the new one
	Interval time.Duration // between two looks at the state
	Logger   *slog.Logger
	LogFault func(message string, err error) // is called in each interval while a fault lasts
}

// Rotator holds the secrets of a node, and takes part in their rotation. Safe for concurrent use.
type Rotator struct {
	cfg      Config
	store    Store
	cluster  Cluster
	changing sync.Mutex // held while the secrets on this node change
	inUse    atomic.Pointer[transport.Secrets]
	fault    atomic.Pointer[error]
}

// New returns a Rotator that uses cfg.Secrets.
func New(cfg Config, store Store, cluster Cluster) *Rotator {
	r := &Rotator{cfg: cfg, store: store, cluster: cluster}
	r.inUse.Store(&cfg.Secrets)
	r.fault.Store(new(error))
	return r
}

// Secrets returns the secrets that this node uses. The first signs and encrypts, all verify.
func (r *Rotator) Secrets() transport.Secrets { return *r.inUse.Load() }

// Fault returns the error that keeps this node from following the rotation, or nil.
func (r *Rotator) Fault() error { return *r.fault.Load() }

// State returns the rotation in the local state, and its generation. Before the first rotation, the result names this
// node's secret, which all members have.
func (r *Rotator) State() (State, uint64, error) {
	now, generation, err := r.store.Rotation()
	if len(now.Secrets) == 0 {
		now.Secrets = []WantedSecret{{Fingerprint: transport.Fingerprint(r.Secrets()[0])}}
	}
	return now, generation, err
}

// Request starts a rotation. Begun identifies it, so that a repeated request doesn't start another one.
type Request struct {
	Keep  time.Duration
	Begun int64 // in milliseconds since 1970
}

// Rotate makes a new secret and starts to use it. When all nodes use it, they still accept the older secrets for the
// duration keep, and at least for Config.Grace. It returns ErrRotating while the nodes switch to the secret of another
// rotation. It returns ErrNotReady if a member isn't ready, or if too many old secrets are still valid.
func (r *Rotator) Rotate(ctx context.Context, keep time.Duration) error {
	request := Request{Keep: keep, Begun: time.Now().UnixMilli()}
	err := r.cluster.CallBegin(ctx, request)
	if failed := r.cluster.ReadIndex(ctx); failed != nil {
		return cmp.Or(err, failed)
	}
	if now, _, _ := r.State(); now.Begun == request.Begun {
		return nil // it began, even if the answer was lost and a second try was refused
	}
	return err
}

// Begin starts a rotation on the leader. It returns ErrRotating or ErrNotReady, as Rotate does.
func (r *Rotator) Begin(ctx context.Context, request Request) error {
	return r.advance(ctx, func(now State, members []Member) (State, error) {
		if now.Step == StepRoll || now.Begun == request.Begun {
			return now, ErrRotating
		}
		if len(now.Secrets) >= maxSecrets {
			return now, fmt.Errorf("%w: too many old secrets are still valid; run `pier cluster secret drop`", ErrNotReady)
		}
		secret := transport.NewSecret()
		now.Secrets = append([]WantedSecret{{Fingerprint: transport.Fingerprint(secret)}}, now.Secrets...)
		now.Step, now.Begun = StepRoll, request.Begun
		now.Keep = max(request.Keep, r.cfg.Grace).Milliseconds()
		return now, r.distribute(ctx, members, secret)
	})
}

// advance calls decide with the current rotation, and stores the rotation that decide returns. It returns an error if a
// member hasn't followed the current rotation, or if this node stops leading. The members don't change meanwhile.
// CheckJoin refuses a node that joins later without the secrets that it needs.
func (r *Rotator) advance(ctx context.Context, decide func(now State, members []Member) (State, error)) error {
	return r.cluster.PutAsLeader(ctx, func(ctx context.Context) (State, uint64, error) {
		if err := r.cluster.ReadIndex(ctx); err != nil {
			return State{}, 0, err
		}
		now, generation, err := r.State()
		if err != nil {
			return State{}, 0, err
		}
		members := r.askMembers(ctx, now)
		if err := checkAllDone(members); err != nil {
			return State{}, 0, err
		}
		next, err := decide(now, members)
		return next, generation, err
	})
}

// checkAllDone returns an error if a member hasn't followed the rotation.
func checkAllDone(members []Member) error {
	var faults []error
	for _, m := range members {
		if !m.Done {
			faults = append(faults, fmt.Errorf("%s: %s", m.Name, m.Fault))
		}
	}
	if faults == nil {
		return nil
	}
	return fmt.Errorf("%w; repair these nodes, or remove them with `pier cluster remove`:\n%w", ErrNotReady,
		errors.Join(faults...))
}

// distribute gives a new secret to all members, so that every member accepts it before any member uses it. If the
// rotation fails after that, the unused secret does no harm, and the next rotation drops it.
func (r *Rotator) distribute(ctx context.Context, members []Member, secret []byte) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for i, m := range members {
		calls.Go(func() {
			if err := r.cluster.CallAccept(ctx, m.ID, secret); err != nil {
				members[i].Done, members[i].Fault = false, err.Error()
			}
		})
	}
	calls.Wait()
	return checkAllDone(members)
}

// Accept adds a new secret after all others. It drops no secret, since another leader may have distributed one a moment
// ago.
func (r *Rotator) Accept(secret []byte) error {
	if len(secret) < transport.MinSecret {
		return errors.New("the new secret is too short")
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	return r.use(append(slices.Clone(r.Secrets()), secret))
}

// Drop drops the old secrets after Config.Grace. It returns ErrSecretAlone if there are none, and ErrRotating if the
// rotation was changed at the same time.
func (r *Rotator) Drop(ctx context.Context) error {
	if err := r.cluster.ReadIndex(ctx); err != nil {
		return err
	}
	now, generation, err := r.State()
	if err != nil {
		return err
	}
	if len(now.Secrets) < 2 {
		return ErrSecretAlone
	}
	now.Secrets = slices.Clone(now.Secrets)
	now.Keep = r.cfg.Grace.Milliseconds()
	if now.Step != StepRoll {
		now.expireOld(time.Now().Add(r.cfg.Grace))
	}
	return r.store.PutRotation(ctx, now, generation)
}

// Run follows the rotation in the state until ctx ends. It waits until the state is up to date: a node that replays its
// log finds older rotations there, which don't name the newest secret. Until then, the others accept this node's
// secrets.
func (r *Rotator) Run(ctx context.Context) error {
	upToDate := false
	var followed uint64 // generation
	var asked time.Time
	wait.Every(ctx, r.cfg.Interval, func() {
		upToDate = upToDate || r.cluster.ReadIndex(ctx) == nil
		if !upToDate || r.cluster.MembershipError() != nil {
			return
		}
		now, generation, err := r.State()
		if r.lostSecret(now) {
			now = startWith(r.Secrets())
			err = r.store.PutRotation(ctx, now, generation)
		} else if err == nil {
			err = r.follow(now)
		}
		r.fault.Store(&err)
		if err != nil {
			r.cfg.LogFault("can't follow the rotation of the cluster's secret", err)
			return
		}
		if generation != followed && now.Step != StepRoll {
			r.cluster.Reconnect() // the connections use the old secret
		}
		followed = generation
		if _, due := now.next(time.Now()); due && r.cluster.Leading() && time.Since(asked) > r.cfg.Interval {
			asked = time.Now()
			if err := r.startStep(ctx, now); err != nil {
				r.cfg.LogFault("the rotation of the cluster's secret can't go on yet", err)
			}
		}
	})
	return nil
}

// startStep starts the next step if every member has finished the current one.
func (r *Rotator) startStep(ctx context.Context, now State) error {
	// Ask the members before advance, which blocks membership changes: the operator must be able to remove a member
	// that doesn't answer.
	if err := checkAllDone(r.askMembers(ctx, now)); err != nil {
		return err
	}
	return r.advance(ctx, func(now State, _ []Member) (State, error) {
		next, due := now.next(time.Now())
		if !due {
			return now, ErrRotating // another leader was faster
		}
		return next, nil
	})
}

// follow makes this node use the secrets of a rotation.
func (r *Rotator) follow(now State) error {
	r.changing.Lock()
	defer r.changing.Unlock()
	if now.SatisfiedBy(r.Secrets().Fingerprints()) {
		return nil
	}
	list, err := now.selectFrom(r.Secrets())
	if err == nil {
		err = r.use(list)
	}
	if err == nil {
		signs := now.Secrets[0].Fingerprint
		r.cfg.Logger.Info("the cluster's secrets have changed", "step", now.Step, "signs", signs, "accepted", len(list))
	}
	return err
}

// use stores secrets and puts them in use. It writes the file first: if the node crashes at any point, the other nodes
// accept the secrets in its file.
func (r *Rotator) use(list transport.Secrets) error {
	if err := transport.SaveSecrets(r.cfg.File, list); err != nil {
		const text = "its secret file %s can't be replaced (%w); " +
			"put it in a directory where the node can write, and don't mount it as a single file"
		return fmt.Errorf(text, r.cfg.File, err)
	}
	if err := r.cluster.UseSecrets(list); err != nil {
		return fmt.Errorf("use the new secrets: %w", err)
	}
	r.inUse.Store(&list)
	return nil
}

// lostSecret reports whether the secrets of a single or recovered node don't match the state. No other node can supply
// them, so it keeps its own.
func (r *Rotator) lostSecret(now State) bool {
	return r.cluster.Standalone() && !now.isCurrent(r.Secrets())
}

// CheckJoin returns ErrRotating if a new node lacks one of the cluster's secrets. The node couldn't get that
// secret later: a secret is sent only when its rotation begins. If self is set, this node is changing its address.
func (r *Rotator) CheckJoin(self bool, fingerprints []string) error {
	now, _, err := r.State()
	if !self && r.lostSecret(now) {
		return ErrRotating // until Run has replaced the rotation
	}
	for _, s := range now.Secrets {
		if err == nil && !slices.Contains(fingerprints, s.Fingerprint) {
			const text = "%w; the new node lacks a secret: give it a new invite or a member's secret file"
			err = fmt.Errorf(text, ErrRotating)
		}
	}
	return err
}

// SecretsForInvite returns the secrets that an invited node gets. It returns ErrRotating while some members don't use
// the newest one, so that an invite from before the rotation can't give a node the new secret.
func (r *Rotator) SecretsForInvite() (transport.Secrets, error) {
	now, _, err := r.State()
	if err != nil {
		return nil, err
	}
	if now.Step == StepRoll || !now.SatisfiedBy(r.Secrets().Fingerprints()) {
		return nil, ErrRotating
	}
	return now.selectFrom(r.Secrets())
}

// Status says how far a rotation is.
type Status struct {
	State
	Waits bool // the next step waits for the nodes that aren't done
	Nodes []Member
}

// Member says whether a member has followed the rotation.
type Member struct {
	ID      model.NodeID
	Name    string
	Done    bool
	Secrets []string // fingerprints, in use; none if the member doesn't answer
	Fault   string
}

// Status returns the rotation, and how far every member has followed it. It takes at most two seconds.
func (r *Rotator) Status(ctx context.Context) (Status, error) {
	now, _, err := r.State()
	if err != nil {
		return Status{}, err
	}
	_, waits := now.next(time.Now())
	return Status{State: now, Waits: waits, Nodes: r.askMembers(ctx, now)}, nil
}

// askMembers asks every member how far it has followed a rotation.
func (r *Rotator) askMembers(ctx context.Context, now State) []Member {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	members := r.cluster.Reports(ctx)
	for i := range members {
		m := &members[i]
		if m.Done = now.SatisfiedBy(m.Secrets); !m.Done {
			m.Fault = cmp.Or(m.Fault, "it uses other secrets")
		}
	}
	return members
}
