package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/cluster/gossip"
	"pier/internal/model"
)

const (
	proposeTimeout = 10 * time.Second
	applyTimeout   = 5 * time.Second
	minBackoff     = 20 * time.Millisecond
	maxBackoff     = 250 * time.Millisecond
	maxCommandSize = 8 << 20
)

// forwarder puts commands into the replicated log.
type forwarder struct{ *node }

func (f *forwarder) register(mux *http.ServeMux) {
	mux.HandleFunc("POST /cluster/propose", f.servePropose)
	handle(mux, "applied", func(ctx context.Context, _ model.NodeID, index uint64) (struct{}, error) {
		return struct{}{}, f.state.WaitApplied(ctx, index)
	})
}

// noForwardKey marks the context of a proposal that must fail if this node doesn't lead, instead of going to the leader.
type noForwardKey struct{}

// Propose calls Append, and then waits for at most five seconds until the state of this node holds the command. It
// returns the errors of Append.
func (f *forwarder) Propose(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	answer, index, err := f.Append(ctx, cmd)
	if err == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), applyTimeout)
		defer cancel()
		_ = f.state.WaitApplied(ctx, index) // the command is committed, even if this node's state is slow
	}
	return answer, index, err
}

// Append puts a command into the log of a majority, and returns the state's answer and the command's index. If the
// leader changes, it sends the same bytes to the new one, for at most ten seconds in all. After ErrNoQuorum or a
// *model.UnavailableError the command may or may not be applied. Append returns ErrNotMember if this node was removed.
func (f *forwarder) Append(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if ctx.Value(noForwardKey{}) != nil {
		return f.applyHere(ctx, cmd) // Raft refuses it if this node doesn't lead
	}
	pause := minBackoff
	for {
		otherLeader := f.raft.LeaderChange.Wait()
		if f.identity.isRemoved() {
			return nil, 0, ErrNotMember
		}
		answer, index, err := f.proposeOnce(ctx, cmd)
		if err == nil || errors.Is(err, ErrNotMember) {
			return answer, index, err
		}
		select {
		case <-ctx.Done():
			if f.Alone() {
				return nil, 0, ErrNoQuorum
			}
			reason := fmt.Sprintf("no leader took the change within %s (%v)", proposeTimeout, err)
			return nil, 0, &model.UnavailableError{Reason: reason, RetryAfter: 2 * f.cfg.RaftTimeout}
		case <-f.raft.Ended():
			return nil, 0, &model.UnavailableError{Reason: "this node is stopping"}
		case <-otherLeader:
		case <-time.After(pause):
			pause = min(2*pause, maxBackoff)
		}
	}
}

func (f *forwarder) proposeOnce(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	leader, ok := f.raft.Leader()
	switch {
	case !ok:
		return nil, 0, errNotLeader
	case leader == f.id:
		return f.applyHere(ctx, cmd)
	}
	ctx, cancel := f.raft.WhileLeads(ctx, leader)
	defer cancel()
	body, err := f.peers.send(ctx, leader, "propose", cmd)
	if err != nil {
		return nil, 0, err
	}
	if len(body) < 8 {
		return nil, 0, fmt.Errorf("the leader's answer has %d bytes", len(body))
	}
	return body[8:], binary.BigEndian.Uint64(body), nil
}

// applyHere applies a command on the leader.
func (f *forwarder) applyHere(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	future, err := f.raft.Append(ctx, cmd, proposeTimeout)
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errNotLeader, err)
	}
	answer, ok := future.Response().([]byte)
	if !ok {
		return nil, 0, errNotLeader
	}
	return answer, future.Index(), nil
}

// servePropose answers with the command's index in 8 bytes, and the state's answer after them.
func (f *forwarder) servePropose(w http.ResponseWriter, r *http.Request) {
	cmd, err := io.ReadAll(io.LimitReader(r.Body, maxCommandSize))
	if err == nil {
		err = f.checkLeading(peerOf(r.Context()))
	}
	var answer []byte
	var index uint64
	if err == nil {
		answer, index, err = f.applyHere(r.Context(), cmd)
	}
	if err != nil {
		writeError(w, http.StatusConflict, err)
		return
	}
	_, _ = w.Write(append(binary.BigEndian.AppendUint64(nil, index), answer...))
}

const (
	liveMemberTimeout = 2 * time.Second
	// deadMemberTimeout is the timeout for members that gossip calls dead. They are still asked, since gossip may not know
	// yet that a member is back.
	deadMemberTimeout = 300 * time.Millisecond
)

// WaitAppliedEverywhere waits, for at most two seconds, until every live member has applied an index. Members that
// gossip hasn't heard of count as alive: a node that has just started knows no others yet.
func (f *forwarder) WaitAppliedEverywhere(ctx context.Context, index uint64) error {
	var group errgroup.Group
	for _, s := range f.raft.Servers() {
		id := model.NodeID(s.ID)
		if id == f.id {
			continue
		}
		timeout := liveMemberTimeout
		if h, _ := f.gossip.Hint(id); h.State == gossip.Dead || h.State == gossip.Left {
			timeout = deadMemberTimeout
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			return f.peers.call(ctx, id, "applied", index, nil)
		})
	}
	return group.Wait()
}
