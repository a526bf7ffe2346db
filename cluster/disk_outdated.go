package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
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

// bootTimeout is how long a starting node waits for its peers to respond when it announces its boot.
const bootTimeout = time.Second

// bootReply is a node's response when a peer announces its boot.
type bootReply struct {
	raftnet.Position
	Voters []model.NodeID // the voters in the responding node's Raft configuration
}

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

// hasAppliedBoot reports whether this node's own state has the record of its current start, and therefore all earlier
// entries. That the cluster has committed the record doesn't prove that this node receives the log.
func (n *node) hasAppliedBoot() bool { return n.recordOf(n.id).Nonce == n.identity.get().Boot.Nonce }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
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

// votersOf returns the IDs of the voters in a Raft configuration.
func votersOf(servers []raft.Server) []model.NodeID {
	var voters []model.NodeID
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			voters = append(voters, model.NodeID(server.ID))
		}
	}

	return voters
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

// announceBoot tells other nodes that this node has started, and returns ErrNoQuorum if fewer than the required number
// confirm the start. It waits up to bootTimeout for every node to respond, because any single node may know that this
// disk is outdated.
func (v *voteKeeper) announceBoot(ctx context.Context, others []model.NodeID, required int) ([]bootReply, error) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()

	replies := make([]bootReply, len(others))
	errs := make([]error, len(others))
	peerrpc.Each(others, func(i int, id model.NodeID) {
		errs[i] = v.node.peers.call(ctx, id, "boot", v.node.identity.boots(v.node.advertise), &replies[i])
	})

	confirmations := 0
	for _, err := range errs {
		if errors.Is(err, ErrOutdatedDisk) || errors.Is(err, ErrCopied) {
			return nil, err
		}
		if err == nil {
			confirmations++
		}
	}

	if confirmations < required {
		return nil, fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(errs...))
	}

	return replies, nil
}

// serveBoot durably stores the boot that a peer announces, and responds with this node's position. It returns
// ErrOutdatedDisk if the peer's disk is outdated and the peer doesn't know that yet.
func (v *voteKeeper) serveBoot(ctx context.Context, from model.NodeID, boots bootHistory) (bootReply, error) {
	records, err := v.node.records.Nodes()
	if err != nil {
		return bootReply{}, err
	}

	lastKnown := v.node.identity.get().Seen[from]
	for _, record := range records {
		if record.ID == from && record.Epoch > lastKnown.Epoch {
			lastKnown = boot{Epoch: record.Epoch, Nonce: record.Nonce}
		}
	}
	if !boots.includes(lastKnown) {
		return bootReply{}, ErrOutdatedDisk
	}

	// The caller gives up after bootTimeout, so this check has to finish well before that.
	if err := v.node.checkCopied(ctx, from, boots, bootTimeout/2); err != nil {
		return bootReply{}, err
	}

	if boots.boot != lastKnown {
		err := v.node.identity.update(func(own *identity) { own.Seen[from] = boots.boot })
		if err != nil {
			return bootReply{}, err
		}
	}

	position, err := v.node.raft.LastPosition()
	return bootReply{Position: position, Voters: votersOf(v.node.raft.Servers())}, err
}

// recordBoot records this start of the node in the replicated state, and retries until it succeeds. Success also proves
// that this node can commit commands, and therefore accept pushes.
func (v *voteKeeper) recordBoot(ctx context.Context) error {
	for {
		current := v.node.identity.get().Boot
		err := v.node.records.Boot(ctx, model.Node{
			ID:       v.node.id,
			Name:     v.node.cfg.Name,
			API:      v.node.cfg.API,
			Cluster:  v.node.advertise,
			Version:  v.node.cfg.Version,
			Epoch:    current.Epoch,
			Nonce:    current.Nonce,
			Zone:     v.node.cfg.Zone,
			Capacity: v.node.cfg.Capacity,
			NonVoter: v.node.cfg.NonVoter,
		})

		switch {
		case err == nil:
			close(v.booted)
			v.changed.Notify()
			return nil
		case errors.Is(err, ErrNewCluster):
			return err
		case errors.Is(err, ErrOutdatedDisk):
			v.skipUsedEpochs()
		}

		if ctx.Err() == nil {
			v.node.cfg.Logger.Debug("the cluster has not recorded this node's start yet", "err", err)
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// skipUsedEpochs raises the epoch of this boot above the one in this node's record, and marks the disk as outdated.
func (v *voteKeeper) skipUsedEpochs() {
	recorded := v.node.recordOf(v.node.id).Epoch
	err := v.node.identity.update(func(id *identity) { id.Boot.Epoch = max(id.Boot.Epoch, recorded+1) })
	if err != nil {
		return
	}

	if !v.node.recoveredAlone(v.node.identity.get()) {
		v.setOutdated()
	}
}

// Epoch returns the sequence number of this node's current start, which is part of every command ID.
//
// Epoch waits until the start is recorded in the replicated state. Before that, a node with an outdated disk could
// reuse an epoch, and a new command would be mistaken for a duplicate of an old one. After ten seconds, Epoch gives up
// with ErrNoQuorum or a *model.UnavailableError. It returns ErrNotMember if this node was removed.
func (c *Cluster) Epoch(ctx context.Context) (uint64, error) {
	return c.voteKeeper.epoch(ctx)
}

func (v *voteKeeper) epoch(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	for !isClosed(v.booted) {
		leaderChanged := v.node.raft.LeaderChange.Wait()
		if err := v.node.state.Halted(); err != nil {
			return 0, err
		}
		if v.node.identity.isRemoved() {
			return 0, ErrNotMember
		}

		select {
		case <-v.booted:
		case <-leaderChanged:
		case <-ctx.Done():
			if v.node.Alone() {
				return 0, v.node.aloneError()
			}
			return 0, &model.UnavailableError{
				Reason:     "the cluster has not recorded this node's start yet",
				RetryAfter: 2 * v.node.cfg.RaftTimeout,
			}
		}
	}

	return v.node.identity.get().Boot.Epoch, nil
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
	voters := votersOf(v.node.raft.Servers())
	if len(voters) == 1 && voters[0] == v.node.id {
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

const (
	// contactInterval is how often the background loops check whether they need to contact other members.
	contactInterval = 500 * time.Millisecond
	// deadMemberInterval is how often a node tries to exchange gossip with members that appear to be dead.
	deadMemberInterval = 5 * time.Second
)

// announce tells every member that this node has started, and sends the node's new address if it has moved. announce
// runs until ctx is canceled. Voting doesn't require all members to know about the start, but each member that does can
// later detect an old copy of this node's disk.
func (v *voteKeeper) announce(ctx context.Context) error {
	informed := make(map[model.NodeID]bool)
	progress := progressRecorder{node: v.node}

	wait.Every(ctx, contactInterval, func() {
		if v.node.identity.isRemoved() {
			return
		}

		progress.recordIfDue()

		_, hasLeader := v.node.Leader()
		self, isMember := v.node.raft.Server(v.node.id)
		moved := isMember && string(self.Address) != v.node.advertise

		for _, server := range v.node.raft.Servers() {
			id := model.NodeID(server.ID)
			needsContact := !informed[id] || !hasLeader || moved
			if id != v.node.id && needsContact {
				informed[id] = v.contact(ctx, id, moved)
			}
		}
	})

	return nil
}

// contact tells one member about this boot and, if moved is true, about this node's new address. It reports whether
// the member has confirmed the boot.
func (v *voteKeeper) contact(ctx context.Context, id model.NodeID, moved bool) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	err := v.node.peers.call(ctx, id, "boot", v.node.identity.boots(v.node.advertise), nil)
	if errors.Is(err, ErrOutdatedDisk) {
		// The member knows of a boot that this disk has forgotten, but was unreachable when this node started voting.
		v.setOutdated()
	}
	if err != nil {
		return false
	}

	if moved {
		if err := v.node.peers.call(ctx, id, "join", v.node.memberInfo(), nil); err != nil {
			v.node.cfg.Logger.Debug("the cluster doesn't know this node's new address yet", "peer", id, "err", err)
		}
	}

	return true
}

// includes reports whether the history accounts for a boot that another node knows about. That is trivially true if
// no boot is known, or if the history's owner already treats its disk as outdated.
func (h bootHistory) includes(known boot) bool {
	if h.OutdatedDisk || known == (boot{}) {
		return true
	}

	isFormer := known.Epoch < h.Epoch && slices.Contains(h.Former, known.Nonce)
	return known == h.boot || isFormer
}

// checkLog examines the Raft log at startup, and records its fileID in id. If the log was replaced by a different file
// or has lost entries, the disk is outdated, and fault gives the reason. checkLog returns an error if the node can't
// start at all, such as ErrStateLost if there is a gap between the state and the log.
func (n *node) checkLog(id *identity, path string) (fault string, err error) {
	file, err := fileID(path)
	if err != nil {
		return "", fmt.Errorf("read the inode of the raft log: %w", err)
	}

	start, end, err := n.raft.Log.Span()
	if err != nil {
		return "", err
	}

	// Raft panics at a gap after its snapshot (hashicorp/raft v1.7.3, NewRaft). A state that has lost its configuration
	// is no snapshot, although it still has an applied index.
	applied, _ := n.raft.Durable()
	lostBoth := id.wasMember() && applied == 0 && end == 0
	if applied < start || lostBoth {
		return "", ErrStateLost
	}

	damage := n.raft.Log.Damage()
	if damage != nil {
		n.cfg.Logger.Warn("the raft log has lost its last changes; check the disk", "err", damage)
	}
	if n.raft.Log.Torn() {
		n.cfg.Logger.Warn("dropped the last record of the raft log, which a power cut has probably torn; "+
			"if there was no power cut, check the disk", "file", path+raftlog.JournalSuffix)
	}

	if n.cfg.StateRepaired {
		if err := n.raft.Log.AdoptState(); err != nil {
			return "", err
		}
	}

	complete, err := n.raft.Log.CheckComplete()
	if err != nil {
		return "", err
	}

	firstStart := id.Log == ""
	logReplaced := !firstStart && !sameFile(id.Log, file)
	id.Log = file

	switch {
	case id.copied || logReplaced:
		return faultCopied, nil
	case firstStart:
		return "", nil
	case damage != nil:
		return faultDamaged, nil
	case !complete:
		return faultIncomplete, nil
	case n.isRolledBack(*id):
		return faultRolledBack, nil
	default:
		return "", nil
	}
}

// recoveredAlone reports whether this node was recovered and is still the only member. Such a node stays in
// phaseRecovered even if its disk is outdated: it has no other voter to ask, and must keep checking for a second
// cluster at every start.
func (n *node) recoveredAlone(id identity) bool {
	return id.Phase == phaseRecovered && len(n.raft.Servers()) == 1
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
