package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"pier/internal/model"
	"pier/internal/peerrpc"
)

// This file has the part of the handover that deals with a leader whose log doesn't advance. The cause is unknown, so
// no report can tell whether another voter would do better. A successor must therefore pass a trial.

const (
	// A trial sends as many bytes as the leader has failed to commit, but more than fit into any packet.
	minTrialBytes = 64 << 10
	maxTrialBytes = 4 << 20

	// trialSpeedup is how many times faster than the leader a successor must be.
	trialSpeedup = 4
	// maxTrialPause limits the time between trials, and thereby their timeout. Both grow with the length of the stall.
	maxTrialPause = 30 * time.Second
)

// trial asks a voter to show that it could replicate what the leader can't.
type trial struct {
	Bytes   int
	Peers   []model.NodeID
	Needed  int // how many of the peers must receive the bytes
	Timeout time.Duration
}

// isStalled reports whether this node leads, and has committed nothing although Raft has had time to reconnect.
func (n *node) isStalled() bool {
	return n.raft.StalledFor() >= n.raft.RPCTimeout()+2*n.cfg.RaftTimeout
}

// replaceStalledLeader hands over to the first voter that can win an election and passes a trial, if there is one.
func (h *handover) replaceStalledLeader(ctx context.Context) {
	leading, cancel := h.node.raft.WhileLeads(ctx, h.node.id)
	defer cancel()

	// Trials must leave most of a narrow link to the entries.
	pause := min(h.node.raft.StalledFor(), maxTrialPause)
	defer func() { h.nextTrial = time.Now().Add(pause) }()

	contest := h.node.newContest(leading, h.node.dedicatedReport)
	attempt := trial{
		Bytes:   max(minTrialBytes, h.node.raft.UncommittedBytes(maxTrialBytes)),
		Needed:  len(contest.voters) / 2,
		Timeout: pause / trialSpeedup,
	}

	// Slow disks would hold up any leader.
	isSlow := func(id model.NodeID) bool { return contest.reports[id].DiskSlow }

	for _, id := range contest.electable() {
		attempt.Peers = slices.DeleteFunc(contest.supporters(id), isSlow)
		isPaused := contest.reports[id].HandedOver >= cantWrite
		if isPaused || isSlow(id) || len(attempt.Peers) < attempt.Needed {
			continue
		}

		if h.passes(leading, id, attempt) && h.node.isStalled() {
			h.handOver(ctx, id, logIsStalled)
			return
		}
	}
}

// passes asks a voter to run a trial.
func (h *handover) passes(ctx context.Context, id model.NodeID, t trial) bool {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout+probeTimeout)
	defer cancel()

	var passed bool
	err := h.node.peers.callDedicated(ctx, id, "trial", t, &passed)
	return err == nil && passed
}

func (n *node) serveTrial(ctx context.Context, _ model.NodeID, t trial) (bool, error) {
	return n.runTrial(ctx, t), nil
}

// runTrial reports whether enough peers receive the trial's bytes from this node in time.
func (n *node) runTrial(ctx context.Context, t trial) bool {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()

	padding := make([]byte, min(t.Bytes, maxTrialBytes))

	var received atomic.Int64
	peerrpc.Each(t.Peers, func(_ int, id model.NodeID) {
		if err := n.peers.sendPadding(ctx, id, padding); err != nil {
			return
		}
		if received.Add(1) >= int64(t.Needed) {
			cancel()
		}
	})

	return received.Load() >= int64(t.Needed)
}

// sendPadding sends meaningless bytes to a member, over a dedicated connection.
func (p *peers) sendPadding(ctx context.Context, id model.NodeID, padding []byte) error {
	return rpcClient(p.dedicated).Call(ctx, id, "padding", padding, nil)
}

// servePadding responds once it has received the whole body.
func servePadding(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// callDedicated is like call, but shares its connection with no other request. The fault that stalls the log may also
// hold up one large message on the shared connection, along with all that follow it.
func (p *peers) callDedicated(ctx context.Context, id model.NodeID, name string, request, response any) error {
	path, err := rpcPath(name, request)
	if err != nil {
		return err
	}

	return restoreError(rpcClient(p.dedicated).Call(ctx, id, path, nil, response))
}

// dedicatedReport is like report, but uses callDedicated.
func (n *node) dedicatedReport(ctx context.Context, id model.NodeID) (report, error) {
	if id == n.id {
		return n.ownReport(), nil
	}

	var r report
	err := n.peers.callDedicated(ctx, id, "status", struct{}{}, &r)
	return r, err
}

// transferStalled is transferHere for a stalled leader, which can't bring its successor up to date. The successor
// discards the entries that it lacks. None of them was acknowledged.
func (m *membership) transferStalled(ctx context.Context, to model.NodeID) error {
	for _, id := range m.node.newContest(ctx, m.node.dedicatedReport).electable() {
		if to == "" || to == id {
			return m.node.yieldTo(ctx, id)
		}
	}

	return fmt.Errorf("%w: the leader can't commit changes, and too few other voters could elect the successor; "+
		"see `pier cluster status`", ErrCantLead)
}

// yieldTo asks a voter to start an election, and waits until this node no longer leads.
func (n *node) yieldTo(ctx context.Context, successor model.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, n.raft.RPCTimeout())
	defer cancel()

	if err := n.peers.callDedicated(ctx, successor, "take-over", struct{}{}, nil); err != nil {
		return err
	}

	leading, stop := n.raft.WhileLeads(ctx, n.id)
	defer stop()

	<-leading.Done()
	return ctx.Err()
}

// electable returns the voters that can win an election without the leader's vote, starting with the best. A stalled
// leader has the longest log, and so votes for no other node.
func (c contest) electable() []model.NodeID {
	return slices.DeleteFunc(c.candidates(), func(id model.NodeID) bool {
		isFit := c.takesEntries(id) && c.reports[id].hasLog(c.commitIndex)
		return !isFit || len(c.supporters(id)) < len(c.voters)/2
	})
}

// supporters returns the other followers that would vote for a candidate, and could store its entries.
func (c contest) supporters(candidate model.NodeID) []model.NodeID {
	return slices.DeleteFunc(c.candidates(), func(id model.NodeID) bool {
		return id == candidate || !c.takesEntries(id) || c.reports[id].LastIndex > c.reports[candidate].LastIndex
	})
}

// takesEntries reports whether a voter can vote and append to its log. It may lag, because the stalled leader may have
// been unable to send it entries for a long time.
func (c contest) takesEntries(id model.NodeID) bool {
	r := c.reports[id]
	return r.Member && !r.WaitsForSpace && !r.DiskHangs && !r.RefusesEntries
}
