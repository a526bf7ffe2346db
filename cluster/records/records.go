package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"pier/cluster"
	"pier/cluster/rotation"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/outcome"
)

// Log commits commands to the replicated log. It is implemented by propose.Proposer.
type Log interface {
	Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error)
	// Current waits until the local state includes every change that was acknowledged before the call.
	Current(ctx context.Context) error
	// Leading reports whether this node is the leader.
	Leading() bool
}

// Records implements cluster.Metadata on top of package fsm. The methods that take a context propose a command, and
// return model.ErrUnavailable if no leader commits it in time. The other methods read the local state.
type Records struct {
	State *fsm.State
	Log   Log
	// Level is the command level that this node records as its own. It is fsm.Level, except in tests of upgrades.
	Level int
	// PredatesReplication is what the state's method of that name returned before this node recorded its start.
	PredatesReplication bool
	// DefaultCapacity is true if this node's capacity wasn't configured, but derived from the size of its disk.
	DefaultCapacity bool
	// Booted is called after this node's start has been recorded. If it fails, Boot returns its error.
	Booted func(context.Context) error
	// BlocksPulls reports whether finalizing the upgrade would block a pull. The cluster then doesn't do so by itself.
	// It must return true if ctx ends before it has found out.
	BlocksPulls func(context.Context) bool
	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker
}

// bootCheckTimeout limits how long Records.BlocksPulls delays the start of a node.
const bootCheckTimeout = 2 * time.Second

// Boot records that this node has started, and then calls r.Booted. It returns cluster.ErrOutdatedDisk if the state
// already has a later start of this node.
func (r Records) Boot(ctx context.Context, node model.Node) error {
	// Checking the images can take long, and need other nodes. FinalizeWhenDue has the time for that.
	blocksPulls := r.BlocksPulls
	r.BlocksPulls = func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, bootCheckTimeout)
		defer cancel()

		return blocksPulls(ctx)
	}

	// BootNode erases the evidence that the cluster is new, or that this node ran an older version until now. A node
	// that can't catch up, as on a full disk, must still be able to start.
	upgradeErr := r.advanceUpgrade(ctx)
	if upgradeErr != nil && !errors.Is(upgradeErr, cluster.ErrBehind) {
		return upgradeErr
	}

	_, err := r.Log.Propose(ctx, fsm.BootNode{
		ID:              node.ID,
		Name:            node.Name,
		API:             node.API,
		Cluster:         node.Cluster,
		Version:         node.Version,
		Epoch:           node.Epoch,
		Nonce:           node.Nonce,
		Level:           r.Level,
		Zone:            node.Zone,
		Capacity:        node.Capacity,
		DefaultCapacity: r.DefaultCapacity,
		NonVoter:        node.NonVoter,
	})

	_, epochReused := errors.AsType[*fsm.EpochError](err)
	if epochReused || errors.Is(err, fsm.ErrStale) {
		return cluster.ErrOutdatedDisk
	}
	if err != nil {
		return err
	}

	// The last node to start finalizes a new cluster, or migrates an old one, before it becomes ready. After a failure,
	// FinalizeWhenDue does that.
	if upgradeErr == nil {
		_ = r.advanceUpgrade(ctx)
	}

	return r.Booted(ctx)
}

// Nodes returns the records of the nodes that have started in this cluster. It fails if the state can't be read.
func (r Records) Nodes() ([]model.Node, error) { return r.State.Nodes() }

// Forget deletes the record of a node. It returns model.ErrUnavailable if no leader commits the change in time.
func (r Records) Forget(ctx context.Context, id model.NodeID) error {
	if _, err := r.Log.Propose(ctx, fsm.ForgetNode{ID: id}); err != nil {
		return err
	}

	// If this fails, the departure is recorded with the next change of membership.
	_, _ = r.Log.Propose(ctx, fsm.AuditMembers{})
	return nil
}

// Mark records whether a node is away (down for longer than the repair delay), and whether it is drained. It returns
// model.ErrUnavailable if no leader commits the change in time.
func (r Records) Mark(ctx context.Context, id model.NodeID, away, draining bool) error {
	_, err := r.Log.Propose(ctx, fsm.MarkNode{ID: id, Away: away, Draining: draining})
	return err
}

// CreateInvite stores the hash of an invite's key, along with its expiry time and who created it. It returns
// model.ErrUnavailable if no leader commits the change in time.
func (r Records) CreateInvite(ctx context.Context, hash []byte, expires time.Time, by model.Inviter) error {
	// The command carries a duration instead of a time, because the leader's clock may differ from this node's.
	lifetime := uint64(max(time.Until(expires).Milliseconds(), 0))

	_, err := r.Log.Propose(ctx, fsm.CreateInvite{Hash: hash, Lifetime: lifetime, By: by})
	return err
}

// RedeemInvite consumes an invite, so that it can't be used again. It returns cluster.ErrTokenExpired if the invite has
// expired, and cluster.ErrTokenUsed if it is unknown or has already been used.
func (r Records) RedeemInvite(ctx context.Context, hash []byte) error {
	_, err := r.Log.Propose(ctx, fsm.RedeemInvite{Hash: hash})
	switch {
	case errors.Is(err, fsm.ErrInviteExpired):
		return cluster.ErrTokenExpired
	case errors.Is(err, fsm.ErrInviteUnknown):
		return cluster.ErrTokenUsed
	}

	return err
}

// InviteExpiry returns the expiry time of the unused invite with this hash, or the zero time if there is no such
// invite. It fails if the state can't be read.
func (r Records) InviteExpiry(hash []byte) (time.Time, error) { return r.State.InviteExpiry(hash) }

// rotationName is the name of the fsm.Document that stores the progress of secret rotation.
const rotationName = "secret"

// Rotation returns the progress of secret rotation and the record's generation (its version number), or zero values if
// the secret has never been rotated. Rotation fails if the record can't be read or decoded.
func (r Records) Rotation() (rotation.State, uint64, error) {
	doc, found, err := r.State.Document(fsm.KindRotation, rotationName)
	if err != nil || !found {
		return rotation.State{}, 0, err
	}

	var state rotation.State
	if err := json.Unmarshal(doc.Body, &state); err != nil {
		return state, 0, fmt.Errorf("read the progress of the secret rotation: %w", err)
	}

	return state, doc.Generation, nil
}

// PutRotation stores the progress of secret rotation, provided that the stored record still has the given generation
// (the version number that Rotation returned). Otherwise PutRotation returns rotation.ErrRotating.
func (r Records) PutRotation(ctx context.Context, next rotation.State, generation uint64) error {
	body, err := json.Marshal(next)
	if err != nil {
		return err
	}

	doc := fsm.Document{Kind: fsm.KindRotation, Name: rotationName, Body: body}
	_, err = r.Log.Propose(ctx, fsm.PutDocument{Document: doc, Expected: generation})
	if fsm.IsDocumentConflict(err) {
		return rotation.ErrRotating
	}

	return err
}

// SetClusterID sets the ID of the cluster, unless it already has one. It returns model.ErrUnavailable if no leader
// commits the change in time.
func (r Records) SetClusterID(ctx context.Context, id string) error {
	_, err := r.Log.Propose(ctx, fsm.SetSetting{Key: fsm.SettingClusterID, Value: id})
	return err
}

// ClusterID returns the ID of the cluster, or "" if it hasn't been set yet. It fails if the state can't be read.
func (r Records) ClusterID() (string, error) { return r.State.Setting(fsm.SettingClusterID) }

// Replication returns the cluster's replication settings, or false if they haven't been decided yet.
func (r Records) Replication() (model.Replication, bool) { return r.State.Replication() }

// SetReplication replaces the cluster's replication settings. It returns model.ErrUnavailable if no leader commits the
// change in time.
func (r Records) SetReplication(ctx context.Context, settings model.Replication) error {
	_, err := r.Log.Propose(ctx, fsm.SetReplication{Settings: settings})
	return err
}

// RecordedFlags returns the replication flags that a node recorded last, or false if it has never recorded any.
func (r Records) RecordedFlags(id model.NodeID) (model.ReplicationOptions, bool) {
	return r.State.RecordedFlags(id)
}

// RecordFlags records a node's --replicas and --write-quorum flags, which may change the cluster's settings; see
// fsm.RecordFlags. RecordFlags returns model.ErrUnavailable if no leader commits the change in time.
func (r Records) RecordFlags(ctx context.Context, id model.NodeID, flags model.ReplicationOptions) error {
	_, err := r.Log.Propose(ctx, fsm.RecordFlags{ID: id, Flags: flags, Upgraded: r.PredatesReplication})
	return err
}
