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
)

// Log proposes commands. images.Proposer implements it.
type Log interface {
	Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error)
}

// Records implements cluster.Metadata. Methods with a context return model.ErrUnavailable if no leader decides in time.
type Records struct {
	State *fsm.State
	Log   Log
	// DefaultCapacity says that this node's capacity is derived from its disk's size, see fsm.BootNode.
	DefaultCapacity bool
	// Booted is called when the state has recorded a start of this node. Boot returns its error.
	Booted func(context.Context) error
}

// Boot records a start of this node. It returns cluster.ErrOutdatedDisk if the state knows a later one.
func (r Records) Boot(ctx context.Context, n model.Node) error {
	_, err := r.Log.Propose(ctx, fsm.BootNode{
		ID: n.ID, Name: n.Name, API: n.API, Cluster: n.Cluster, Version: n.Version, Epoch: n.Epoch, Nonce: n.Nonce,
		Level: fsm.Level, Zone: n.Zone, Capacity: n.Capacity, DefaultCapacity: r.DefaultCapacity, NonVoter: n.NonVoter,
	})
	if _, used := errors.AsType[*fsm.EpochError](err); used || errors.Is(err, fsm.ErrStale) {
		return cluster.ErrOutdatedDisk
	}
	if err != nil {
		return err
	}
	return r.Booted(ctx)
}

// Nodes lists the nodes that have started in this cluster.
func (r Records) Nodes() ([]model.Node, error) { return r.State.Nodes() }

// Forget removes the record of a node.
func (r Records) Forget(ctx context.Context, id model.NodeID) error {
	_, err := r.Log.Propose(ctx, fsm.ForgetNode{ID: id})
	return err
}

// Mark records whether a node is away or draining.
func (r Records) Mark(ctx context.Context, id model.NodeID, away, draining bool) error {
	_, err := r.Log.Propose(ctx, fsm.MarkNode{ID: id, Away: away, Draining: draining})
	return err
}

// CreateInvite stores the hash of an invite's key.
func (r Records) CreateInvite(ctx context.Context, hash []byte, expires time.Time, by model.Inviter) error {
	lifetime := uint64(max(time.Until(expires).Milliseconds(), 0)) // the leader's clock may differ
	_, err := r.Log.Propose(ctx, fsm.CreateInvite{Hash: hash, Lifetime: lifetime, By: by})
	return err
}

// RedeemInvite uses an invite up. The errors are cluster.ErrTokenExpired and cluster.ErrTokenUsed.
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

// Invited reports whether an invite is open.
func (r Records) Invited(hash []byte) (bool, error) { return r.State.HasInvite(hash) }

// rotationName names the only document of kind rotation.
const rotationName = "secret"

// Rotation returns the progress of the secret's rotation, and its generation.
func (r Records) Rotation() (rotation.State, uint64, error) {
	var out rotation.State
	d, found, err := r.State.Document(fsm.KindRotation, rotationName)
	if err != nil || !found {
		return out, 0, err
	}
	if err := json.Unmarshal(d.Body, &out); err != nil {
		return out, 0, fmt.Errorf("read the progress of the secret rotation: %w", err)
	}
	return out, d.Generation, nil
}

// PutRotation stores the progress. It returns rotation.ErrRotating if its generation is no longer was.
func (r Records) PutRotation(ctx context.Context, next rotation.State, was uint64) error {
	body, err := json.Marshal(next)
	if err != nil {
		return err
	}
	doc := fsm.Document{Kind: fsm.KindRotation, Name: rotationName, Body: body}
	if _, err = r.Log.Propose(ctx, fsm.PutDocument{Document: doc, Expected: was}); fsm.IsDocumentConflict(err) {
		return rotation.ErrRotating
	}
	return err
}

// SetClusterID gives the cluster its ID, unless it has one.
func (r Records) SetClusterID(ctx context.Context, id string) error {
	_, err := r.Log.Propose(ctx, fsm.SetSetting{Key: fsm.SettingClusterID, Value: id})
	return err
}

// ClusterID returns the ID of the cluster, or "" if it has none yet.
func (r Records) ClusterID() (string, error) { return r.State.Setting(fsm.SettingClusterID) }

// Replication returns the cluster's replication settings, or false if it has none yet.
func (r Records) Replication() (model.Replication, bool) { return r.State.Replication() }

// SetReplication replaces the cluster's replication settings.
func (r Records) SetReplication(ctx context.Context, settings model.Replication) error {
	_, err := r.Log.Propose(ctx, fsm.SetReplication{Settings: settings})
	return err
}

// RecordedFlags returns the flags that a node has last recorded, or false if it has recorded none.
func (r Records) RecordedFlags(id model.NodeID) (model.ReplicationOptions, bool) {
	return r.State.RecordedFlags(id)
}

// RecordFlags records a node's flags, see fsm.RecordFlags.
func (r Records) RecordFlags(
	ctx context.Context, id model.NodeID, flags model.ReplicationOptions, upgraded bool,
) error {
	_, err := r.Log.Propose(ctx, fsm.RecordFlags{ID: id, Flags: flags, Upgraded: upgraded})
	return err
}
