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
	"pier/internal/wait"
)

// An outdated disk may lack votes and entries that its node has acknowledged. A disk is outdated if its Raft log is
// missing, is a copy, has a journal that is damaged before its last record, or lacks entries that the state has. It is
// also outdated if it has forgotten a boot (a start of the node) that another node knows. Such a node still follows the
// leader at once. It votes again, without an operator, when every other voter has answered with its Position:
//
//   - It votes only in terms after the highest term in the answers. The candidate that got a lost vote was in the term
//     of that vote, so the highest term in the answers is at least that term.
//   - It votes only for a candidate with a log as new as the newest one in the answers, or newer. If the disk has lost
//     a committed entry, another voter still has that entry.
//   - The second rule ends when this node has applied the record of this boot. In the log, the record comes after all
//     lost entries, so the node has them again, and Raft's own comparison with its log is enough.

// The faults that make a disk outdated.
const (
	faultCopied     = "its files were replaced by copies, or its Raft log was lost"
	faultDamaged    = "the journal of its Raft log is damaged"
	faultIncomplete = "its Raft log lacks changes that it had written"
	faultForgotBoot = "its disk is older than its last start"
)

// bootTimeout is how long a node waits for others that may know that its disk is outdated.
const bootTimeout = time.Second

// bootReply is a node's answer to the boot of another one.
type bootReply struct {
	raftnet.Position
	Voters []model.NodeID // of the configuration that it knows
}

// voteKeeper keeps this node out of elections until its disk is known to remember its votes and entries.
type voteKeeper struct {
	*node
	booted  chan struct{}  // closed when this boot is recorded in the state
	changed raftnet.Signal // notified when this node may vote, or its disk is found outdated
}

func (v *voteKeeper) register(mux *http.ServeMux) { handle(mux, "boot", v.serveBoot) }

// run lets this node vote once that is safe. If the disk is found outdated later, run starts again. It returns
// ErrCopied if another node runs with a copy of the disk.
func (v *voteKeeper) run(ctx context.Context) error {
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		var again <-chan time.Time
		changed := v.changed.Wait()
		done, err := v.advance(ctx)
		if err != nil {
			return err
		}
		if !done {
			again = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			pause = minBackoff
		case <-again:
		}
	}
}

// advance takes the next step towards normal voting. It reports whether no step is left. Its only error is ErrCopied.
func (v *voteKeeper) advance(ctx context.Context) (done bool, err error) {
	own := v.identity.get()
	from := v.raft.Transport.VotesFrom()
	switch {
	case v.identity.isRemoved() || from != nil && !own.outdated():
		return true, nil
	case from == nil:
		from, err := v.confirmBoot(ctx, own)
		if errors.Is(err, ErrCopied) {
			return false, err
		}
		if errors.Is(err, ErrOutdatedDisk) {
			v.setOutdated()
		}
		return err == nil && v.enableVoting(from, own.outdated()) && !own.outdated(), nil
	case !isClosed(v.booted) || v.Term() < from.Term:
		// See the third point at the top of this file. A boot that was recorded in an earlier term may be undone.
		return false, nil
	}
	err = v.identity.update(func(id *identity) {
		id.advance(eventCaughtUp)
		id.VotesAfter = from.Term
	})
	return err == nil && v.enableVoting(raftnet.Position{Term: from.Term}, false), nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// confirmBoot asks the voters whether they know of a boot that this disk lacks, and returns the position from which
// this node may vote. A majority must answer, counting this node. If the disk is outdated, all voters must.
func (v *voteKeeper) confirmBoot(ctx context.Context, own identity) (raftnet.Position, error) {
	from := raftnet.Position{Term: own.VotesAfter}
	voters := votersOf(v.raft.Servers())
	others := slices.DeleteFunc(slices.Clone(voters), func(id model.NodeID) bool { return id == v.id })
	if own.outdated() {
		err := v.askAllVoters(ctx, others, &from)
		return from, err
	}
	need := len(voters) / 2
	if len(others) == len(voters) { // this node isn't a voter yet
		need = min(1, len(others))
	}
	_, err := v.announceBoot(ctx, others, need)
	return from, err
}

func votersOf(servers []raft.Server) []model.NodeID {
	var out []model.NodeID
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			out = append(out, model.NodeID(s.ID))
		}
	}
	return out
}

// askAllVoters asks all other voters for their positions, and stores the newest in from. The configuration on this disk
// may be outdated, so it also asks the voters that other nodes know.
func (v *voteKeeper) askAllVoters(ctx context.Context, others []model.NodeID, from *raftnet.Position) error {
	asked := []model.NodeID{v.id}
	for len(others) > 0 {
		answers, err := v.announceBoot(ctx, others, len(others))
		if err != nil {
			v.log.info("this node votes again when all other voters have answered", "", err)
			return err
		}
		asked = append(asked, others...)
		others = nil
		for _, a := range answers {
			from.Term = max(from.Term, a.Term)
			if from.Covers(a.LastTerm, a.LastIndex) {
				from.LastTerm, from.LastIndex = a.LastTerm, a.LastIndex
			}
			for _, id := range a.Voters {
				if !slices.Contains(asked, id) && !slices.Contains(others, id) {
					others = append(others, id)
				}
			}
		}
	}
	return nil
}

// announceBoot tells other nodes of this boot, and returns an error if fewer than need of them confirm it. It waits for
// all answers until bootTimeout, since any of the nodes may know that this disk is outdated.
func (v *voteKeeper) announceBoot(ctx context.Context, others []model.NodeID, need int) ([]bootReply, error) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()
	answers, errs := make([]bootReply, len(others)), make([]error, len(others))
	parallel(others, func(i int, id model.NodeID) {
		errs[i] = v.peers.call(ctx, id, "boot", v.identity.boots(v.advertise), &answers[i])
	})
	for _, err := range errs {
		if errors.Is(err, ErrOutdatedDisk) || errors.Is(err, ErrCopied) {
			return nil, err
		}
		if err == nil {
			need--
		}
	}
	if need > 0 {
		return nil, fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(errs...))
	}
	return answers, nil
}

// serveBoot stores another node's boot durably, and answers with this node's position. It returns ErrOutdatedDisk if
// the node's disk is outdated and the node doesn't know that yet.
func (v *voteKeeper) serveBoot(ctx context.Context, from model.NodeID, boots bootHistory) (bootReply, error) {
	records, err := v.records.Nodes()
	if err != nil {
		return bootReply{}, err
	}
	known := v.identity.get().Seen[from]
	for _, r := range records {
		if r.ID == from && r.Epoch > known.Epoch {
			known = boot{Epoch: r.Epoch, Nonce: r.Nonce}
		}
	}
	if !boots.includes(known) {
		return bootReply{}, ErrOutdatedDisk
	}
	if err := v.checkCopied(ctx, from, boots, bootTimeout/2); err != nil { // the caller waits no longer than bootTimeout
		return bootReply{}, err
	}
	if boots.boot != known {
		if err := v.identity.update(func(own *identity) { own.Seen[from] = boots.boot }); err != nil {
			return bootReply{}, err
		}
	}
	last, err := v.raft.LastPosition()
	return bootReply{Position: last, Voters: votersOf(v.raft.Servers())}, err
}

// recordBoot records this boot in the state, which also proves that this node can take pushes.
func (v *voteKeeper) recordBoot(ctx context.Context) error {
	for {
		now := v.identity.get().Boot
		err := v.records.Boot(ctx, model.Node{
			ID: v.id, Name: v.cfg.Name, API: v.cfg.API, Cluster: v.advertise, Version: v.cfg.Version,
			Epoch: now.Epoch, Nonce: now.Nonce, Zone: v.cfg.Zone, Capacity: v.cfg.Capacity, NonVoter: v.cfg.NonVoter,
		})
		if err == nil {
			close(v.booted)
			v.changed.Notify()
			return nil
		}
		if errors.Is(err, ErrNewCluster) {
			return err
		}
		if errors.Is(err, ErrOutdatedDisk) {
			v.skipUsedEpochs()
		}
		if ctx.Err() == nil {
			v.cfg.Logger.Debug("this node's start isn't recorded yet", "err", err)
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// skipUsedEpochs gives this boot a higher epoch than the state knows for this node, and marks the disk as outdated.
func (v *voteKeeper) skipUsedEpochs() {
	var known uint64
	records, _ := v.records.Nodes()
	for _, r := range records {
		if r.ID == v.id {
			known = r.Epoch
		}
	}
	err := v.identity.update(func(id *identity) { id.Boot.Epoch = max(id.Boot.Epoch, known+1) })
	if err == nil && !v.recoveredAlone(v.identity.get()) {
		v.setOutdated()
	}
}

// Epoch waits until the state has recorded this boot, and returns its epoch, which is part of command IDs. Before that,
// an outdated disk could reuse an epoch, and a new command would get the answer of an old one. After ten seconds, Epoch
// returns ErrNoQuorum or a *model.UnavailableError. It returns ErrNotMember if this node was removed.
func (v *voteKeeper) Epoch(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	for !isClosed(v.booted) {
		otherLeader := v.raft.LeaderChange.Wait()
		if v.identity.isRemoved() {
			return 0, ErrNotMember
		}
		select {
		case <-v.booted:
		case <-otherLeader:
		case <-ctx.Done():
			if v.Alone() {
				return 0, v.aloneError()
			}
			const reason = "this node's start isn't recorded yet"
			return 0, &model.UnavailableError{Reason: reason, RetryAfter: 2 * v.cfg.RaftTimeout}
		}
	}
	return v.identity.get().Boot.Epoch, nil
}

// enableVoting lets this node vote from a position on, unless its disk was found outdated or the node was removed
// meanwhile.
func (v *voteKeeper) enableVoting(from raftnet.Position, outdated bool) bool {
	v.identity.mu.Lock()
	defer v.identity.mu.Unlock()
	if v.identity.removed || v.identity.current.outdated() != outdated {
		return false
	}
	v.raft.Transport.AllowVotes(from)
	v.changed.Notify()
	if voters := votersOf(v.raft.Servers()); len(voters) == 1 && voters[0] == v.id {
		v.raft.Tasks.Go(v.raft.Transport.ElectNow)
	}
	return true
}

// setOutdated notes that this disk is outdated, and disables voting until all voters have answered.
func (v *voteKeeper) setOutdated() {
	v.identity.writing.Lock()
	v.identity.mu.Lock()
	v.identity.current.setOutdated(faultForgotBoot)
	v.raft.Transport.DenyVotes()
	v.identity.mu.Unlock()
	v.identity.writing.Unlock()
	err := errors.Join(ErrOutdatedDisk, v.identity.update(func(*identity) {}))
	v.cfg.Logger.Warn("this node does not vote until all other voters have answered", "err", err)
	v.changed.Notify()
}

const (
	contactInterval    = 500 * time.Millisecond
	deadMemberInterval = 5 * time.Second
)

// announce tells every member of this boot, and of this node's new address if it has moved. For elections, it is enough
// that some members know the boot. But every member that knows it can recognize an old copy of this disk.
func (v *voteKeeper) announce(ctx context.Context) error {
	told := make(map[model.NodeID]bool)
	var written time.Time // when the identity was last written
	var last uint64       // the last index of the log at that time
	wait.Every(ctx, contactInterval, func() {
		if v.identity.isRemoved() {
			return
		}
		if index := v.raft.LastIndex(); index != last && time.Since(written) > 20*v.cfg.RaftTimeout {
			written, last = time.Now(), index
			_ = v.identity.update(func(*identity) {}) // see identity.File
		}
		_, led := v.Leader()
		self, member := v.raft.Server(v.id)
		moved := member && string(self.Address) != v.advertise
		for _, s := range v.raft.Servers() {
			if id := model.NodeID(s.ID); id != v.id && (!told[id] || !led || moved) {
				told[id] = v.contact(ctx, id, moved)
			}
		}
	})
	return nil
}

// contact tells one member of this boot and, if it has moved, of its address. It reports whether the member knows the
// boot.
func (v *voteKeeper) contact(ctx context.Context, id model.NodeID, moved bool) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err := v.peers.call(ctx, id, "boot", v.identity.boots(v.advertise), nil)
	if errors.Is(err, ErrOutdatedDisk) {
		v.setOutdated() // the member was away when this node began to vote
	}
	if err == nil && moved {
		if err := v.peers.call(ctx, id, "join", v.memberInfo(), nil); err != nil {
			v.cfg.Logger.Debug("the cluster doesn't know this node's new address yet", "peer", id, "err", err)
		}
	}
	return err == nil
}

// includes reports whether the disk remembers a boot that others know of, or its node knows that the disk is outdated.
func (h bootHistory) includes(known boot) bool {
	former := known.Epoch < h.Epoch && slices.Contains(h.Former, known.Nonce)
	return h.OutdatedDisk || former || known == boot{} || known == h.boot
}

// checkLog returns a fault if the raft log isn't the file that this node has written, or lacks entries. It returns an
// error if the log no longer has the entries that follow those in the state.
func (n *node) checkLog(id *identity, path string) (fault string, err error) {
	file, err := fileID(path)
	if err != nil {
		return "", fmt.Errorf("read the inode of the raft log: %w", err)
	}
	first, err := n.raft.Log.FirstIndex()
	if err != nil {
		return "", err
	}
	if applied := n.state.AppliedIndex(); first > applied+1 {
		return "", fmt.Errorf("the state ends with entry %d, and the raft log begins with %d: "+
			"restore the data directory, or %s", applied, first, StartAnew)
	}
	damage := n.raft.Log.Damage()
	if damage != nil {
		n.cfg.Logger.Warn("the raft log has lost its last changes; check the disk", "err", damage)
	}
	if n.raft.Log.Torn() {
		n.cfg.Logger.Warn("dropped the last record of the raft log, which a power cut has probably torn; "+
			"if there was no power cut, check the disk", "file", path+raftlog.JournalSuffix)
	}
	complete, err := n.raft.Log.CheckComplete()
	switch {
	case id.copied || id.Log != "" && !sameFile(id.Log, file):
		fault = faultCopied
	case id.Log == "": // the node has not run yet
	case damage != nil:
		fault = faultDamaged
	case !complete:
		fault = faultIncomplete
	}
	id.Log = file
	return fault, err
}

// recoveredAlone reports whether this node is recovered and still the only member. It stays so even if its disk is
// outdated: there is no other voter to ask, and it must go on looking for another cluster at each start.
func (n *node) recoveredAlone(id identity) bool {
	return id.Phase == phaseRecovered && len(n.raft.Servers()) == 1
}

// NotVoting returns why this node takes no part in elections. It returns "" if the node does, or is in no cluster.
func (n *node) NotVoting() string {
	own := n.identity.get()
	switch {
	case n.cfg.Disk.Failure() != nil:
		return "its disk has refused a write; it votes again when the disk works"
	case n.Voting() || len(n.raft.Servers()) == 0 || n.identity.isRemoved():
		return ""
	case own.outdated():
		return own.Fault + "; it votes again when every other voter has answered"
	}
	return "it has just started, and waits for a majority of the voters to answer"
}

// refuseEmptyMember refuses to start a member that has lost all but its identity: it would vote as if it were new.
func (n *node) refuseEmptyMember(id identity) error {
	used, err := n.raft.HasExistingState()
	if err == nil && id.wasMember() && !used {
		err = fmt.Errorf("the raft log and the state are gone: restore the data directory, or %s", StartAnew)
	}
	return err
}
