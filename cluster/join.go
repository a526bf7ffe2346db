package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/internal/model"
)

const stagedFile = "join.json"

// JoinConfig describes the node that joins a cluster by an invite.
type JoinConfig struct {
	DataDir, Token, Advertise string
	Network                   transport.Network
}

// Joined describes the node after joining.
type Joined struct {
	ID        model.NodeID
	ClusterID string
}

// stagedJoin is the identity and the secrets that a node gets by joining. It is durable before any old data is deleted.
type stagedJoin struct {
	Identity identity `json:"identity"`
	Secrets  [][]byte `json:"secrets"` // none if the node keeps its secrets
}

// Join uses an invite and stores the node's new ID and secrets in DataDir. They take effect at the next start, when
// FinishJoin replaces the old ones.
//
// Join returns ErrTokenInvalid, ErrTokenExpired, ErrTokenUsed or ErrOwnInvite if it can't use the invite, and
// rotation.ErrRotating while the cluster's secret is being replaced.
func Join(ctx context.Context, cfg JoinConfig) (Joined, error) {
	t, err := parseToken(cfg.Token, time.Now())
	if err != nil {
		return Joined{}, err
	}
	if t.Addresses[0] == cfg.Advertise {
		return Joined{}, ErrOwnInvite
	}
	var reply joinReply
	var failed []error
	for _, address := range t.Addresses {
		if reply, err = redeem(ctx, cfg.Network, address, t); err == nil {
			break
		}
		failed = append(failed, fmt.Errorf("%s: %w", address, err))
	}
	if err != nil {
		return Joined{}, fmt.Errorf("join: %w", errors.Join(failed...))
	}
	old, _ := loadIdentity(cfg.DataDir) // the node is replaced in any case
	next := stagedJoin{Identity: old.successor(eventReset), Secrets: reply.Secrets}
	next.Identity.ID, next.Identity.Peers = model.NodeID(uuid.NewString()), reply.Peers
	if err := stage(cfg.DataDir, next); err != nil {
		return Joined{}, err
	}
	return Joined{ID: next.Identity.ID, ClusterID: reply.ClusterID}, nil
}

func stage(dir string, s stagedJoin) error {
	path := filepath.Join(dir, stagedFile)
	err := disk.WriteFile(path, func(f *os.File) error { return json.NewEncoder(f).Encode(s) })
	if err != nil {
		_ = os.Remove(path) // or the next start would join despite the error
		return fmt.Errorf("store the node's new identity: %w", err)
	}
	return nil
}

// FinishJoin replaces the identity and the secrets in dir by those that Join has stored, and deletes the old log.
// Before that it calls drop to delete the caller's old data. Without a preceding Join it does nothing. If it was
// interrupted, the next call starts again.
func FinishJoin(dir string, drop func() error) error {
	path := filepath.Join(dir, stagedFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	var s stagedJoin
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		return fmt.Errorf("finish joining: %w", err)
	}
	if err := drop(); err != nil {
		return err
	}
	if err := raftlog.Remove(filepath.Join(dir, logFile)); err != nil {
		return fmt.Errorf("delete the old raft log: %w", err)
	}
	if err := writeIdentity(dir, s.Identity); err != nil {
		return err
	}
	if len(s.Secrets) > 0 {
		if err := transport.SaveSecrets(filepath.Join(dir, secretFile), s.Secrets); err != nil {
			return fmt.Errorf("store the cluster's secret: %w", err)
		}
	}
	return errors.Join(os.Remove(path), disk.SyncDir(dir))
}

// serveJoin adds a node that has the secret, or changes a member's address.
func (m *membership) serveJoin(ctx context.Context, from model.NodeID, n memberInfo) (struct{}, error) {
	if _, member := m.raft.Server(from); from != n.ID && !member {
		return struct{}{}, errors.New("a node that is not a member can ask to add only itself")
	}
	err := atLeader(ctx, m.node, "join", n, m.addOrMoveMember)
	// If this node itself was removed, the error is about this node, and not about the caller.
	if errors.Is(err, ErrNotMember) && from == n.ID && !m.identity.isRemoved() {
		err = errRemoved
	}
	return struct{}{}, err
}

// addOrMoveMember adds a node, or changes a member's address. Only the leader can.
func (m *membership) addOrMoveMember(ctx context.Context, n memberInfo) error {
	// ReadIndex makes sure that this node has applied what earlier leaders committed: one of them may have added n, or
	// started a rotation of the secret.
	if err := m.reads.ReadIndex(ctx); err != nil {
		return err
	}
	known, member := m.raft.Server(n.ID)
	if member && string(known.Address) == n.Address {
		return nil
	}
	if !member && n.Member {
		committed, _ := m.raft.Committed()
		if slices.ContainsFunc(committed, func(s raft.Server) bool { return model.NodeID(s.ID) == n.ID }) {
			return errors.New("the node is being removed, which may still be undone")
		}
		return fmt.Errorf("%s: %w", n.ID, ErrNotMember)
	}
	if err := m.rotator.CheckJoin(n.ID == m.id, n.Secrets); err != nil {
		return err
	}
	if !m.answersAt(ctx, n.ID, n.Address) {
		return unreachable(n.Address)
	}
	// Raft allows each address only once, so the server that had this address gets a placeholder instead. If n is a new
	// node, that server has lost its disk, and the placeholder names n as its replacement. If n is a member that has
	// moved here, that server isn't replaced, and the placeholder names the server itself.
	for _, s := range m.raft.Servers() {
		if string(s.Address) == n.Address {
			next := n.ID
			if member {
				next = model.NodeID(s.ID)
			}
			if err := m.setAddress(ctx, s, replacedBy(next), n); err != nil {
				return err
			}
		}
	}
	m.cfg.Logger.Info("adding a node", "peer", n.ID, "name", n.Name, "address", n.Address, "moved", member)
	if !member {
		known = raft.Server{ID: raft.ServerID(n.ID), Suffrage: raft.Nonvoter}
	}
	return m.setAddress(ctx, known, raft.ServerAddress(n.Address), n)
}

// setAddress adds a server or changes its address, so that a node can join or move. No step of a rotation can begin
// during the change.
func (m *membership) setAddress(ctx context.Context, s raft.Server, address raft.ServerAddress, n memberInfo) error {
	return m.raft.Change(ctx, func() raft.Future {
		if err := m.rotator.CheckJoin(n.ID == m.id, n.Secrets); err != nil {
			return failedFuture{err}
		}
		if s.Suffrage == raft.Voter {
			return m.raft.AddVoter(s.ID, address, 0, raftnet.ChangeTimeout)
		}
		return m.raft.AddNonvoter(s.ID, address, 0, raftnet.ChangeTimeout)
	})
}

// failedFuture is the future of a change that didn't begin.
type failedFuture struct{ err error }

func (f failedFuture) Error() error { return f.err }
