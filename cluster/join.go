package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
	"uuid"

	"github.com/hashicorp/raft"

	"pier/cluster/health"
	"pier/cluster/raftlog"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/internal/model"
)

// stagedFile is the file in the data directory that holds a stagedJoin until FinishJoin applies it.
const stagedFile = "join.json"

// JoinConfig describes a node that joins a cluster with an invite.
type JoinConfig struct {
	DataDir   string
	Token     string            // the invite, as returned by Cluster.Invite
	Advertise string            // the cluster address of the joining node
	Network   transport.Network // defaults to the machine's real network
}

// Joined is the result of Join: the node's new ID, and the ID of the cluster that invited it.
type Joined struct {
	ID        model.NodeID
	ClusterID string
}

// stagedJoin holds the identity and the secrets that a node will use from its next start. It is written to disk before
// any of the node's old data is deleted.
type stagedJoin struct {
	Identity identity `json:"identity"`
	Secrets  [][]byte `json:"secrets"` // empty if the node keeps its current secrets
}

// Join redeems an invite, and stores the node's new ID and the cluster's secrets in cfg.DataDir. They take effect at
// the next start, when FinishJoin replaces the old ones.
//
// Join returns ErrTokenInvalid, ErrTokenExpired, ErrTokenUsed or ErrOwnInvite if the invite can't be used, and
// rotation.ErrRotating while the cluster's secret is being rotated.
func Join(ctx context.Context, cfg JoinConfig) (Joined, error) {
	invite, err := parseToken(cfg.Token, time.Now())
	if err != nil {
		return Joined{}, err
	}
	if invite.Addresses[0] == cfg.Advertise {
		return Joined{}, ErrOwnInvite
	}

	reply, err := redeemAtAny(ctx, cmp.Or(cfg.Network, transport.System()), invite)
	if err != nil {
		return Joined{}, fmt.Errorf("join: %w", err)
	}

	old, _ := loadIdentity(cfg.DataDir) // A damaged identity doesn't matter, because it is about to be replaced.
	next := old.successor(eventReset)
	next.ID = model.NodeID(uuid.New().String())
	next.Peers = reply.Peers

	if err := stage(cfg.DataDir, stagedJoin{Identity: next, Secrets: reply.Secrets}); err != nil {
		return Joined{}, err
	}

	return Joined{ID: next.ID, ClusterID: reply.ClusterID}, nil
}

// redeemAtAny tries the addresses in an invite in order, until a member accepts the invite.
func redeemAtAny(ctx context.Context, network transport.Network, invite token) (joinReply, error) {
	var failures []error
	for _, address := range invite.Addresses {
		reply, err := redeem(ctx, network, address, invite)
		if err == nil {
			return reply, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", address, err))
	}

	return joinReply{}, errors.Join(failures...)
}

// stage durably stores a new identity in dir, where the next call of FinishJoin picks it up.
func stage(dir string, staged stagedJoin) error {
	path := filepath.Join(dir, stagedFile)
	err := disk.WriteFile(path, func(f *os.File) error { return json.NewEncoder(f).Encode(staged) })
	if err != nil {
		_ = os.Remove(path) // A leftover file would make the next start join despite the error.
		return fmt.Errorf("store the node's new identity: %w", err)
	}

	return nil
}

// FinishJoin completes a preceding Join, Found or Dissolve in the data directory dir, if one is pending.
// It calls drop to delete the caller's old data, deletes the old Raft log, and installs the new identity and secrets.
//
// FinishJoin fails if drop or a file operation fails. After an error or a crash, the next call starts over.
func FinishJoin(dir string, drop func() error) error {
	path := filepath.Join(dir, stagedFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("finish joining: %w", err)
	}

	var staged stagedJoin
	if err := json.Unmarshal(data, &staged); err != nil {
		return fmt.Errorf("finish joining: %w", err)
	}

	if err := drop(); err != nil {
		return err
	}
	if err := raftlog.Remove(filepath.Join(dir, logFile)); err != nil {
		return fmt.Errorf("delete the old raft log: %w", err)
	}

	if err := writeIdentity(dir, staged.Identity); err != nil {
		return err
	}
	if len(staged.Secrets) > 0 {
		if err := transport.SaveSecrets(filepath.Join(dir, secretFile), staged.Secrets); err != nil {
			return fmt.Errorf("store the cluster's secret: %w", err)
		}
	}

	return errors.Join(os.Remove(path), disk.SyncDir(dir))
}

// serveJoin handles a request to add a node that has the cluster's secret, or to change a member's address. A follower
// forwards the request to the leader.
func (m *membership) serveJoin(ctx context.Context, from model.NodeID, joiner memberInfo) (struct{}, error) {
	if _, isMember := m.node.raft.Server(from); from != joiner.ID && !isMember {
		return struct{}{}, errors.New("a node that is not a member can ask to add only itself")
	}

	err := atLeader(ctx, m.node, "join", joiner, m.addOrMoveMember)

	// ErrNotMember means that the joiner was removed, unless this node has been removed itself.
	if errors.Is(err, ErrNotMember) && from == joiner.ID && !m.node.identity.isRemoved() {
		return struct{}{}, errRemoved
	}

	return struct{}{}, err
}

// addOrMoveMember adds a new node as a non-voter, or changes the address of an existing member. It runs on the leader.
func (m *membership) addOrMoveMember(ctx context.Context, joiner memberInfo) error {
	// Catch up first. An earlier leader may already have added the joiner, or started a rotation of the secret.
	if err := m.reads.readIndex(ctx); err != nil {
		return err
	}

	server, isMember := m.node.raft.Server(joiner.ID)
	if isMember && string(server.Address) == joiner.Address {
		return nil
	}

	if !isMember && joiner.Member {
		committed, _ := m.node.raft.Committed()
		if containsServer(committed, joiner.ID) {
			return errors.New("the node can't join while its removal from the cluster is pending")
		}
		return fmt.Errorf("%s: %w", joiner.ID, ErrNotMember)
	}

	if err := m.node.rotator.CheckJoin(joiner.ID == m.node.id, joiner.Secrets); err != nil {
		return err
	}
	if !m.node.answersAt(ctx, joiner.ID, joiner.Address) {
		return unreachable(joiner.Address)
	}

	if err := m.vacateAddress(ctx, joiner, isMember); err != nil {
		return err
	}

	m.node.cfg.Logger.Info("adding a node",
		"peer", joiner.ID, "name", joiner.Name, "address", joiner.Address, "moved", isMember)
	if !isMember {
		server = raft.Server{ID: raft.ServerID(joiner.ID), Suffrage: raft.Nonvoter}
	}

	return m.setAddress(ctx, server, raft.ServerAddress(joiner.Address), joiner)
}

func containsServer(servers []raft.Server, id model.NodeID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return model.NodeID(s.ID) == id })
}

// vacateAddress moves the server that currently has the joiner's address to a placeholder address, because Raft
// requires addresses to be unique.
//
// If the joiner is a new node, the old server has lost its disk, and the placeholder names the joiner as its
// replacement. If the joiner is a member that has moved, nobody is replaced, and the placeholder names the old server.
func (m *membership) vacateAddress(ctx context.Context, joiner memberInfo, isMember bool) error {
	for _, server := range m.node.raft.Servers() {
		if string(server.Address) != joiner.Address {
			continue
		}

		successor := joiner.ID
		if isMember {
			successor = model.NodeID(server.ID)
		}

		if err := m.setAddress(ctx, server, raft.ServerAddress(health.ReplacedBy(successor)), joiner); err != nil {
			return err
		}
	}

	return nil
}

// setAddress adds a server to the Raft configuration, or changes its address, on behalf of joiner. It checks the
// joiner's secrets again inside the membership change, because a secret rotation can't advance while that change is in
// progress.
func (m *membership) setAddress(
	ctx context.Context, server raft.Server, address raft.ServerAddress, joiner memberInfo,
) error {
	return m.node.raft.Change(ctx, func() raft.Future {
		if err := m.node.rotator.CheckJoin(joiner.ID == m.node.id, joiner.Secrets); err != nil {
			return failedFuture{err}
		}

		if server.Suffrage == raft.Voter {
			return m.node.raft.AddVoter(server.ID, address, 0, raftnet.ChangeTimeout)
		}
		return m.node.raft.AddNonvoter(server.ID, address, 0, raftnet.ChangeTimeout)
	})
}

// failedFuture is a raft.Future for a change that was rejected before it reached Raft.
type failedFuture struct{ err error }

func (f failedFuture) Error() error { return f.err }
