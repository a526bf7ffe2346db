package cluster

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"pier/cluster/raftnet"
	"pier/internal/model"
)

// Raft assumes that a node never loses a vote or a log entry that it has acknowledged. A disk that may have lost some
// is called outdated. That is the case if its Raft log is missing, was replaced by a copy, lacks entries that the state
// has applied, or has a journal that is damaged before its last record. A disk is also outdated if both its databases
// end before the index in its identity file, or if it doesn't remember a boot (a start of the node) that another node
// knows about.
//
// A node with an outdated disk still follows the leader right away. It votes again, without any help from the operator,
// once every other voter has reported its Position. Three rules make that safe:
//
//  1. The node votes only in terms after the highest reported term. Any candidate that received a lost vote had reached
//     the term of that vote, so the node can't vote twice in one term.
//  2. The node votes only for candidates whose log is at least as up to date as every reported log. If the disk has
//     lost a committed entry, another voter still has that entry.
//  3. Rule 2 is lifted once the node has applied the record of its current boot. That record follows all lost entries
//     in the log, so the node has them again, and Raft's own comparison of logs is enough.

// These are the reasons why a disk can be outdated. They are stored in the identity file, and the status shows them
// after "NAME does not vote:".
const (
	faultCopied     = "its files were replaced by copies, or its Raft log was lost"
	faultDamaged    = "the journal of its Raft log is damaged"
	faultIncomplete = "its Raft log lacks changes that it had written"
	faultRolledBack = "its databases are older than its own record of them"
	faultForgotBoot = "its disk is older than its last start"
)

// voteKeeper keeps this node out of elections until it is sure that lost votes or log entries can do no harm.
type voteKeeper struct {
	node    *node
	booted  chan struct{}  // closed once the current boot is recorded in the replicated state
	changed raftnet.Signal // notified when voting is enabled or disabled, and when the boot is recorded
}

func (v *voteKeeper) register(mux *http.ServeMux) { handle(mux, "boot", v.serveBoot) }

// run enables voting once that is safe, and starts over if the disk later turns out to be outdated. It returns
// ErrCopied if another node is running with a copy of this node's disk.
func (v *voteKeeper) run(ctx context.Context) error {
	backoff := peerBackoff.First
	for {
		changed := v.changed.Wait()
		done, err := v.advance(ctx)
		if err != nil {
			return err
		}

		var retry <-chan time.Time
		if !done {
			retry = time.After(backoff)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			backoff = peerBackoff.First
		case <-retry:
		}

		backoff = peerBackoff.After(backoff)
	}
}

// advance takes the next step toward unrestricted voting, and reports whether there is nothing left to do. The only
// error that it returns is ErrCopied. After any other failure it returns false, so that the caller retries.
func (v *voteKeeper) advance(ctx context.Context) (done bool, err error) {
	own := v.node.identity.get()
	votesFrom := v.node.raft.Transport.VotesFrom()

	switch {
	case v.node.identity.isRemoved():
		return true, nil
	case votesFrom == nil:
		return v.startVoting(ctx, own)
	case own.outdated():
		return v.finishCatchingUp(votesFrom.Term), nil
	default:
		return true, nil
	}
}

// startVoting enables voting if enough voters confirm this start of the node. The return values mean the same as in
// advance. With an outdated disk the node isn't done yet, because its votes stay restricted until it has caught up.
func (v *voteKeeper) startVoting(ctx context.Context, own identity) (done bool, err error) {
	from, err := v.confirmBoot(ctx, own)
	switch {
	case errors.Is(err, ErrCopied):
		return false, err
	case errors.Is(err, ErrOutdatedDisk):
		v.setOutdated()
		return false, nil
	case err != nil:
		return false, nil
	}

	enabled := v.enableVoting(from, own.outdated())
	return enabled && !own.outdated(), nil
}

// finishCatchingUp ends phaseOutdated if this node has received its lost entries again (rule 3 at the top of this
// file), and reports whether it did so. term is the highest term that the other voters have reported.
func (v *voteKeeper) finishCatchingUp(term uint64) bool {
	// A boot that was recorded in an earlier term doesn't count, because it may still be rolled back.
	if !v.node.hasAppliedBoot() || v.node.Term() < term {
		return false
	}

	err := v.node.identity.update(func(id *identity) {
		id.advance(eventCaughtUp)
		id.VotesAfter = term
	})
	if err != nil {
		return false
	}

	return v.enableVoting(raftnet.Position{Term: term}, false)
}

// confirmBoot asks the voters whether they know of a start of this node that its disk has forgotten, and returns the
// position from which this node may vote. A majority must respond, counting this node. If the disk is outdated, all
// voters must respond.
func (v *voteKeeper) confirmBoot(ctx context.Context, own identity) (raftnet.Position, error) {
	from := raftnet.Position{Term: own.VotesAfter}
	voters := votersOf(v.node.raft.Servers())
	others := slices.DeleteFunc(slices.Clone(voters), func(id model.NodeID) bool { return id == v.node.id })

	if own.outdated() {
		err := v.askAllVoters(ctx, others, &from)
		return from, err
	}

	required := len(voters) / 2
	if !slices.Contains(voters, v.node.id) {
		required = min(1, len(others)) // One confirmation is enough for a node that isn't a voter yet.
	}

	_, err := v.announceBoot(ctx, others, required)
	return from, err
}

// askAllVoters asks the pending voters for their positions, and advances newest to the highest term and the most recent
// log entry among them. This node's configuration may be stale, so it also asks every voter that a reply mentions.
func (v *voteKeeper) askAllVoters(ctx context.Context, pending []model.NodeID, newest *raftnet.Position) error {
	asked := []model.NodeID{v.node.id}
	for len(pending) > 0 {
		replies, err := v.announceBoot(ctx, pending, len(pending))
		if err != nil {
			v.node.log.info("this node votes again when all other voters have answered", "", err)
			return err
		}

		asked = append(asked, pending...)
		pending = nil

		for _, reply := range replies {
			newest.Term = max(newest.Term, reply.Term)
			if newest.Covers(reply.LastTerm, reply.LastIndex) {
				newest.LastTerm = reply.LastTerm
				newest.LastIndex = reply.LastIndex
			}

			for _, id := range reply.Voters {
				if !slices.Contains(asked, id) && !slices.Contains(pending, id) {
					pending = append(pending, id)
				}
			}
		}
	}

	return nil
}

// enableVoting lets this node vote in elections after the given position. outdated is what the caller assumed about the
// disk when it chose that position. If the assumption no longer holds, or the node was removed, enableVoting does
// nothing and returns false.
func (v *voteKeeper) enableVoting(from raftnet.Position, outdated bool) bool {
	v.node.identity.mu.Lock()
	defer v.node.identity.mu.Unlock()

	if v.node.identity.removed || v.node.identity.current.outdated() != outdated {
		return false
	}

	v.node.raft.Transport.AllowVotes(from)
	v.changed.Notify()

	// The only voter of a cluster has no reason to wait for an election timeout.
	if v.node.isOnlyVoter() {
		v.node.raft.Tasks.Go(v.node.raft.Transport.ElectNow)
	}

	return true
}

// setOutdated marks this node's disk as outdated, and disables voting until all other voters have responded.
func (v *voteKeeper) setOutdated() {
	// The identity is changed in memory first, so that voting stops even if the file can't be written.
	v.node.identity.writing.Lock()
	v.node.identity.mu.Lock()
	v.node.identity.current.setOutdated(faultForgotBoot)
	v.node.raft.Transport.DenyVotes()
	v.node.identity.mu.Unlock()
	v.node.identity.writing.Unlock()

	saveErr := v.node.identity.save()
	v.node.cfg.Logger.Warn("this node does not vote until all other voters have answered",
		"err", errors.Join(ErrOutdatedDisk, saveErr))
	v.changed.Notify()
}

// NotVoting explains to the operator why this node currently takes no part in elections. It returns "" if the node is
// allowed to vote, or isn't in a cluster.
func (n *node) NotVoting() string {
	own := n.identity.get()

	switch {
	case n.cfg.Disk.Failure() != nil:
		return "its disk has refused a write; it votes again when the disk works"
	case n.state.Damage() != nil:
		return "its state is damaged; it votes again after a repair"
	case n.state.Halted() != nil:
		return "it can't apply a log entry; " + model.HaltedStateRunbook
	case n.Voting() || !n.inCluster() || n.identity.isRemoved():
		return ""
	case own.outdated():
		return own.Fault + "; it votes again when every other voter has answered"
	default:
		return "it has just started, and waits for a majority of the voters to answer"
	}
}
