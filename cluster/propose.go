package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/internal/timing"
	"pier/internal/wait"
)

const (
	// proposeTimeout limits how long a command may take to be committed, including retries.
	proposeTimeout = 10 * time.Second
	// applyTimeout limits how long Propose waits for the local state to apply a committed command.
	applyTimeout = 5 * time.Second

	maxCommandSize = 8 << 20
)

// peerBackoff spaces the attempts at a request to the leader or the voters.
var peerBackoff = wait.Backoff{First: 20 * time.Millisecond, Longest: 250 * time.Millisecond}

// forwarder appends commands to the replicated log. On a follower, it forwards them to the leader.
type forwarder struct{ node *node }

func (f *forwarder) register(mux *http.ServeMux) {
	mux.HandleFunc("POST /cluster/propose", f.servePropose)
	handle(mux, "wanted", f.node.serveWanted)
	handle(mux, "applied", f.node.serveApplied)
	handle(mux, "dismiss", f.node.serveDismiss)
}

// noForwardKey is a context key that disables forwarding: the proposal fails unless this node is the leader.
type noForwardKey struct{}

// Propose commits a command like Append, and then waits up to five seconds for this node to apply it, so that the
// caller can read its own write. Propose returns the same results and errors as Append.
func (f *forwarder) Propose(ctx context.Context, cmd []byte) (result []byte, index uint64, err error) {
	result, index, err = f.Append(ctx, cmd)
	if err != nil {
		return nil, 0, err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), applyTimeout)
	defer cancel()

	defer timing.Track(ctx, timing.CatchUp)()

	// The command is committed, so the proposal has succeeded even if this node is slow to apply it.
	_ = f.node.state.WaitApplied(ctx, index)
	return result, index, nil
}

// Append commits a command to the replicated log, and returns the state machine's result and the command's log index.
// If the leader changes, Append sends the same bytes to the new leader. It gives up after ten seconds.
//
// If Append returns ErrNoQuorum or a *model.UnavailableError, the command may or may not be applied. Append returns
// ErrNotMember if this node was removed from the cluster. Before each attempt, it runs the late.Checks of ctx. If one
// fails, Append returns its error, and an earlier attempt may or may not have succeeded.
func (f *forwarder) Append(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	// A command that was derived from a damaged or outdated state would carry its faults to all nodes.
	if err := f.node.state.Halted(); err != nil {
		return nil, 0, err
	}

	defer timing.Track(ctx, timing.Commit)()
	f.node.prober.noteBusy()

	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if ctx.Value(noForwardKey{}) != nil {
		return f.proposeHere(ctx, cmd)
	}

	backoff := peerBackoff.First
	for {
		leaderChanged := f.node.raft.LeaderChange.Wait()
		if f.node.identity.isRemoved() {
			return nil, 0, ErrNotMember
		}

		result, index, err := f.proposeOnce(ctx, cmd)
		if err == nil || errors.Is(err, ErrNotMember) {
			return result, index, err
		}
		if unwanted, ok := errors.AsType[unwantedError](err); ok {
			return nil, 0, unwanted.error
		}

		select {
		case <-ctx.Done():
			if f.node.Alone() {
				return nil, 0, cmp.Or(f.node.state.Halted(), ErrNoQuorum)
			}
			reason := fmt.Sprintf("no leader committed the change within %s (%v)", proposeTimeout, err)
			return nil, 0, &model.UnavailableError{Reason: reason, RetryAfter: 2 * f.node.cfg.RaftTimeout}
		case <-f.node.raft.Ended():
			return nil, 0, &model.UnavailableError{Reason: "this node is stopping"}
		case <-leaderChanged:
		case <-time.After(backoff):
			backoff = peerBackoff.After(backoff)
		}
	}
}

// proposeOnce makes a single attempt to commit a command through the current leader.
func (f *forwarder) proposeOnce(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	leader, ok := f.node.raft.Leader()
	if !ok {
		return nil, 0, errNotLeader
	}
	if leader == f.node.id {
		return f.proposeHere(ctx, cmd)
	}

	seen := f.node.raft.CommitIndex()
	if err := f.node.confirm(ctx); err != nil {
		return nil, 0, err
	}

	ctx, cancel := f.node.raft.WhileLeads(ctx, leader)
	defer cancel()

	// Every command needs a ticket, because it must not take effect long after this node has given up on it.
	ctx = late.WithCheck(ctx, time.Now(), func(context.Context, bool) error { return nil })

	var response []byte
	if err := f.node.peers.send(ctx, leader, "propose?seen="+strconv.FormatUint(seen, 10), cmd, &response); err != nil {
		return nil, 0, err
	}

	const indexSize = 8
	if len(response) < indexSize {
		return nil, 0, fmt.Errorf("the leader's response is too short (%d bytes)", len(response))
	}

	return response[indexSize:], binary.BigEndian.Uint64(response), nil
}

// proposeHere is like applyHere, but first confirms that the command is still wanted.
func (f *forwarder) proposeHere(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	if err := f.node.confirmHere(ctx); err != nil {
		return nil, 0, err
	}

	return f.applyHere(ctx, cmd)
}

// applyHere commits a command through this node's own Raft instance, which rejects it unless this node is the leader.
func (f *forwarder) applyHere(ctx context.Context, cmd []byte) ([]byte, uint64, error) {
	future, err := f.node.raft.Append(ctx, cmd, proposeTimeout)
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errNotLeader, err)
	}

	result, ok := future.Response().([]byte)
	if !ok {
		return nil, 0, errNotLeader
	}

	return result, future.Index(), nil
}

// errUnsupportedVersion refuses a command without the parameter "seen", which every supported version sends.
var errUnsupportedVersion = errors.New("the node's version of pier is too old for the cluster's leader; " +
	"upgrade it, as the manual's page \"Upgrade Pier\" describes")

// servePropose commits a command that a follower has forwarded. The parameter "seen" is the follower's commit index
// from just before it confirmed the command. The response is the command's log index as 8 big-endian bytes, followed by
// the state machine's result.
func (f *forwarder) servePropose(w http.ResponseWriter, r *http.Request) {
	cmd, err := io.ReadAll(io.LimitReader(r.Body, maxCommandSize))
	if err != nil {
		writeError(w, http.StatusConflict, err)
		return
	}

	if err := f.node.checkLeading(peerOf(r.Context())); err != nil {
		writeError(w, http.StatusConflict, err)
		return
	}

	seen, err := strconv.ParseUint(r.URL.Query().Get("seen"), 10, 64)
	if err != nil {
		f.node.log.info("refusing the changes of a node that needs an upgrade", peerOf(r.Context()), errUnsupportedVersion)
		writeError(w, http.StatusConflict, errUnsupportedVersion)
		return
	}
	if err := f.node.confirmIfLate(r.Context(), seen); err != nil {
		writeError(w, http.StatusConflict, err)
		return
	}

	result, index, err := f.applyHere(r.Context(), cmd)
	if err != nil {
		writeError(w, http.StatusConflict, err)
		return
	}

	response := binary.BigEndian.AppendUint64(nil, index)
	response = append(response, result...)
	_, _ = w.Write(response)
}

const (
	// usableMemberTimeout is how long WaitAppliedEverywhere waits for a usable member.
	usableMemberTimeout = 2 * time.Second
	// unusableMemberTimeout is how long WaitAppliedEverywhere waits for any other member. Such a member is
	// still asked, because it may have just recovered.
	unusableMemberTimeout = 300 * time.Millisecond
)

// WaitAppliedEverywhere waits up to two seconds for all other members to apply the log entry at index. It returns an
// error if any member, dead or alive, doesn't confirm that in time.
//
// Members that aren't usable get a shorter timeout; see peerstats.Health.
func (f *forwarder) WaitAppliedEverywhere(ctx context.Context, index uint64) error {
	var group errgroup.Group
	for _, server := range f.node.raft.Servers() {
		id := model.NodeID(server.ID)
		if id == f.node.id {
			continue
		}

		timeout := usableMemberTimeout
		if f.node.Health(id) != peerstats.Usable {
			timeout = unusableMemberTimeout
		}

		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			return f.node.peers.call(ctx, id, "applied", index, nil)
		})
	}

	return group.Wait()
}
