package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/cluster/rotation"
	"pier/internal/model"
)

// mapState is a small replicated state: a map, nodes and invites, stored as one JSON document. Like a file on disk, it
// survives a restart of its node.
type mapState struct {
	mu       sync.Mutex
	data     document
	changed  chan struct{}
	received map[string]received
	redeems  int
	opening  func()                        // called before the state is copied for a follower
	room     atomic.Pointer[chan struct{}] // if set, entries wait until it is closed, as on a full disk
}

// document is the content of a mapState, and also the format of its snapshots.
type document struct {
	Index, Term uint64
	Config      []byte
	ConfigIndex uint64
	Values      map[string]string
	Done        map[string][]byte // the result of each applied command by its ID, to detect duplicates
	Nodes       map[model.NodeID]model.Node
	Invites     map[string]time.Time
	ClusterID   string
	Rotation    rotation.State
	RotatedAt   uint64
}

// received is a snapshot that has arrived from the leader, but hasn't been restored yet.
type received struct {
	meta raft.SnapshotMeta
	body []byte
}

func newMapState() *mapState {
	return &mapState{changed: make(chan struct{}), received: map[string]received{}, data: document{
		Values: map[string]string{}, Done: map[string][]byte{}, Nodes: map[model.NodeID]model.Node{},
		Invites: map[string]time.Time{},
	}}
}

// clone returns a deep copy of the state.
func (s *mapState) clone() *mapState {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := newMapState()
	body, err := json.Marshal(s.data)
	if err = errors.Join(err, json.Unmarshal(body, &out.data)); err != nil {
		panic(err)
	}
	return out
}

// command is a change to a mapState. Op selects the operation, and determines which other fields are used.
type command struct {
	ID, Op, Key, Value string
	Node               model.Node
	Away, Draining     bool
	Hash               []byte
	Expires            time.Time
	Rotation           rotation.State
	Was                uint64
}

type reply struct{ Value, Err string }

func (s *mapState) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

func (s *mapState) ApplyBatch(logs []*raft.Log) []any {
	if room := s.room.Load(); room != nil {
		<-*room
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	out := make([]any, len(logs))
	for i, l := range logs {
		if l.Index <= s.data.Index {
			continue
		}

		s.data.Index, s.data.Term = l.Index, l.Term
		if l.Type == raft.LogConfiguration {
			s.data.Config, s.data.ConfigIndex = bytes.Clone(l.Data), l.Index
			continue
		}
		out[i] = s.apply(l)
	}

	close(s.changed)
	s.changed = make(chan struct{})
	return out
}

func (s *mapState) apply(l *raft.Log) []byte {
	var c command
	if err := json.Unmarshal(l.Data, &c); err != nil {
		panic(err)
	}
	if known, ok := s.data.Done[c.ID]; ok {
		return known
	}
	answer, err := json.Marshal(s.change(c, l))
	if err != nil {
		panic(err)
	}
	s.data.Done[c.ID] = answer
	return answer
}

func (s *mapState) change(c command, l *raft.Log) reply {
	d := &s.data

	switch c.Op {
	case "put":
		old := d.Values[c.Key]
		d.Values[c.Key] = c.Value
		return reply{Value: old}
	case "add": // This operation isn't idempotent, so it reveals commands that were applied twice.
		d.Values[c.Key] += c.Value
	case "boot":
		known, ok := d.Nodes[c.Node.ID]
		reusesEpoch := c.Node.Epoch == known.Epoch && known.Nonce != c.Node.Nonce
		if ok && (c.Node.Epoch < known.Epoch || reusesEpoch) {
			return reply{Err: "epoch"}
		}
		c.Node.Away, c.Node.Draining = known.Away, known.Draining
		d.Nodes[c.Node.ID] = c.Node
	case "forget":
		delete(d.Nodes, c.Node.ID)
	case "mark":
		n := d.Nodes[c.Node.ID]
		n.Away, n.Draining = c.Away, c.Draining
		d.Nodes[c.Node.ID] = n
	case "invite":
		d.Invites[string(c.Hash)] = c.Expires
	case "redeem":
		s.redeems++
		expires, ok := d.Invites[string(c.Hash)]
		delete(d.Invites, string(c.Hash))
		if !ok {
			return reply{Err: "used"}
		}
		if l.AppendedAt.After(expires) {
			return reply{Err: "expired"}
		}
	case "rotation":
		if d.RotatedAt != c.Was {
			return reply{Err: "changed"}
		}
		d.Rotation, d.RotatedAt = c.Rotation, l.Index
	case "cluster":
		if d.ClusterID == "" {
			d.ClusterID = c.Value
		}
	}
	return reply{}
}

func (s *mapState) StoreConfiguration(index uint64, cfg raft.Configuration) {
	s.ApplyBatch([]*raft.Log{{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(cfg)}})
}

func (s *mapState) WaitsForSpace() bool { return s.room.Load() != nil }

func (s *mapState) AppliedIndex() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.data.Index
}

func (s *mapState) WaitApplied(ctx context.Context, index uint64) error {
	for {
		s.mu.Lock()
		done, next := s.data.Index >= index, s.changed
		s.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-next:
		}
	}
}

func (s *mapState) value(key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.data.Values[key]
}

// redeemAttempts returns how many attempts to redeem an invite have gone through the Raft log.
func (s *mapState) redeemAttempts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.redeems
}

// nothing is an empty raft.FSMSnapshot. There is nothing to persist, because the state is its own snapshot.
type nothing struct{}

func (nothing) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (nothing) Release()                             {}

func (s *mapState) Snapshot() (raft.FSMSnapshot, error) { return nothing{}, nil }

func (s *mapState) Restore(r io.ReadCloser) error {
	fresh := newMapState()
	if err := json.NewDecoder(r).Decode(&fresh.data); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.data = fresh.data
	close(s.changed)
	s.changed = make(chan struct{})
	return nil
}

func (s *mapState) Snapshots() raft.SnapshotStore { return s }

func (s *mapState) meta() raft.SnapshotMeta {
	m := raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 "state",
		Index:              s.data.Index,
		Term:               s.data.Term,
		ConfigurationIndex: s.data.ConfigIndex,
	}
	if s.data.Config != nil {
		m.Configuration = raft.DecodeConfiguration(s.data.Config)
	}
	return m
}

func (s *mapState) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.data.Index == 0 {
		return nil, nil
	}
	m := s.meta()
	return []*raft.SnapshotMeta{&m}, nil
}

func (s *mapState) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok := s.received[id]; ok {
		delete(s.received, id)
		return &r.meta, io.NopCloser(bytes.NewReader(r.body)), nil
	}
	if s.opening != nil {
		s.opening()
	}
	body, err := json.Marshal(s.data)
	m := s.meta()
	m.Size = int64(len(body))
	return &m, io.NopCloser(bytes.NewReader(body)), err
}

func (s *mapState) Create(
	v raft.SnapshotVersion,
	index, term uint64,
	c raft.Configuration,
	at uint64,
	_ raft.Transport,
) (raft.SnapshotSink, error) {
	return &sink{
		state: s,
		meta: raft.SnapshotMeta{
			Version:            v,
			ID:                 uuid.New().String(),
			Index:              index,
			Term:               term,
			Configuration:      c,
			ConfigurationIndex: at,
		},
	}, nil
}

type sink struct {
	bytes.Buffer
	state *mapState
	meta  raft.SnapshotMeta
}

func (k *sink) ID() string    { return k.meta.ID }
func (k *sink) Cancel() error { return nil }
func (k *sink) Close() error {
	if k.Len() > 0 {
		k.state.mu.Lock()
		defer k.state.mu.Unlock()
		k.state.received[k.meta.ID] = received{meta: k.meta, body: bytes.Clone(k.Bytes())}
	}
	return nil
}

// mapRecords implements Metadata on top of a mapState.
type mapRecords struct {
	state   *mapState
	cluster *Cluster
	member  *testNode
}

func (r *mapRecords) do(ctx context.Context, c command) error {
	_, err := propose(ctx, r.cluster, c)
	return err
}

// propose proposes a command with a new ID, and decodes the answer.
func propose(ctx context.Context, to *Cluster, c command) (string, error) {
	c.ID = uuid.New().String()
	data, err := json.Marshal(c)
	if err != nil {
		return "", err
	}

	raw, _, err := to.Propose(ctx, data)
	if err != nil {
		return "", err
	}

	var a reply
	if err := json.Unmarshal(raw, &a); err != nil {
		return "", err
	}

	switch a.Err {
	case "":
		return a.Value, nil
	case "epoch":
		return "", ErrOutdatedDisk
	case "used":
		return "", ErrTokenUsed
	case "expired":
		return "", ErrTokenExpired
	case "changed":
		return "", rotation.ErrRotating
	}
	return "", fmt.Errorf("refused: %s", a.Err)
}

func (r *mapRecords) Boot(ctx context.Context, rec model.Node) error {
	return r.do(ctx, command{Op: "boot", Node: rec})
}
func (r *mapRecords) Forget(ctx context.Context, id model.NodeID) error {
	return r.do(ctx, command{Op: "forget", Node: model.Node{ID: id}})
}
func (r *mapRecords) Mark(ctx context.Context, id model.NodeID, away, draining bool) error {
	return r.do(ctx, command{Op: "mark", Node: model.Node{ID: id}, Away: away, Draining: draining})
}
func (r *mapRecords) CreateInvite(ctx context.Context, hash []byte, expires time.Time, _ model.Inviter) error {
	return r.do(ctx, command{Op: "invite", Hash: hash, Expires: expires})
}
func (r *mapRecords) RedeemInvite(ctx context.Context, hash []byte) error {
	return r.do(ctx, command{Op: "redeem", Hash: hash})
}
func (r *mapRecords) InviteExpiry(hash []byte) (time.Time, error) {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.data.Invites[string(hash)], nil
}
func (r *mapRecords) Rotation() (rotation.State, uint64, error) {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.data.Rotation, r.state.data.RotatedAt, nil
}
func (r *mapRecords) PutRotation(ctx context.Context, next rotation.State, was uint64) error {
	if h := r.member.testCluster.proposing.Load(); h != nil {
		if err := (*h)(next); err != nil {
			return err
		}
	}
	err := r.do(ctx, command{Op: "rotation", Rotation: next, Was: was})

	// The hook runs even after an error, because the step may still have been applied.
	if h := r.member.testCluster.proposed.Load(); h != nil {
		(*h)(next)
	}
	return err
}
func (r *mapRecords) SetClusterID(ctx context.Context, id string) error {
	return r.do(ctx, command{Op: "cluster", Value: id})
}
func (r *mapRecords) ClusterID() (string, error) {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.data.ClusterID, nil
}
func (r *mapRecords) Nodes() ([]model.Node, error) {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return slices.Collect(maps.Values(r.state.data.Nodes)), nil
}

// Replication reports that no replication settings are stored, so the nodes use their flags. Stored settings are tested
// in test/integration/promises.
func (r *mapRecords) Replication() (model.Replication, bool) {
	return model.Replication{}, false
}

func (r *mapRecords) SetReplication(context.Context, model.Replication) error {
	return errors.ErrUnsupported
}

func (r *mapRecords) RecordedFlags(model.NodeID) (model.ReplicationOptions, bool) {
	return model.ReplicationOptions{}, false
}

func (r *mapRecords) RecordFlags(context.Context, model.NodeID, model.ReplicationOptions) error {
	return errors.ErrUnsupported
}

// fakeReplicas is a ReplicaChecker for which tests declare the blobs that exist on only one node.
type fakeReplicas struct {
	mu   sync.Mutex
	only map[model.NodeID][]digest.Digest

	leaving bool
	// late is how many more times SetLeaving simulates a blob that arrives just as the node begins to leave.
	late int
}

func (*fakeReplicas) Census(context.Context, *placement.Layout, map[model.NodeID]model.Backlog) placement.Census {
	return placement.Census{}
}

func (g *fakeReplicas) Stranded(_ context.Context, departure placement.Departure) (placement.Stranded, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if departure.Successor != nil {
		return placement.Stranded{Blobs: len(g.only)}, nil
	}

	only := g.only[departure.Departing[0]]
	return placement.Stranded{Blobs: len(only), Examples: only}, nil
}

func (g *fakeReplicas) SetLeaving(leaving bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.leaving = leaving
	if leaving && g.late > 0 { // Simulate a push that arrives between the two checks of handOver.
		g.late--
		g.only["late"] = nil
	} else if !leaving {
		delete(g.only, "late")
	}
}

// The following methods are stubs, because a mapState has no checksums. Damaged and diverged states are tested in
// test/integration/promises.

func (s *mapState) Checksums(uint64) []model.StateChecksum { return nil }
func (s *mapState) Checked() bool                          { return true }
func (s *mapState) Verify(context.Context) error           { return nil }
func (s *mapState) OpenSnapshot() (io.ReadCloser, error)   { return nil, errors.ErrUnsupported }
func (s *mapState) MarkDamaged(error)                      {}
func (s *mapState) Damage() error                          { return nil }
func (s *mapState) Halted() error                          { return nil }
func (s *mapState) SetDispute(error)                       {}
func (s *mapState) Dispute() error                         { return nil }
