package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/wait"
)

const retryInterval = 200 * time.Millisecond

// hello is a node's answer to another node that looks for a cluster.
type hello struct {
	ID            model.NodeID
	Address       string // that it advertises
	Formed        bool   // it is in a cluster
	Serves        bool   // it is ready, and its cluster has a leader
	Phase         phase
	WasMember     bool // see identity.wasMember
	MayForm       bool // see identity.mayForm
	BootstrapVote model.NodeID
	Nonce         string // identifies its current start, see boot
	Traits        traits
}

// bootstrap makes this node a member: it forms a cluster with others, or joins one.
type bootstrap struct {
	*node
	votes  *voteKeeper
	unique chan struct{} // closed when no other node was found to run with this node's identity

	unresolvedCount atomic.Int32
}

func (b *bootstrap) register(mux *http.ServeMux) {
	handle(mux, "hello", func(context.Context, model.NodeID, struct{}) (hello, error) { return b.hello(), nil })
	handle(mux, "bootstrap-vote", b.serveVote)
}

func (b *bootstrap) hello() hello {
	own, formed := b.identity.get(), len(b.raft.Servers()) > 0
	_, led := b.raft.Leader()
	return hello{
		ID: b.id, Address: b.advertise, Formed: formed, Serves: led && isClosed(b.ready),
		Phase: own.Phase, WasMember: own.wasMember(), MayForm: own.mayForm(), BootstrapVote: own.BootstrapVote,
		Nonce: own.Boot.Nonce, Traits: b.cfg.traits(),
	}
}

// run forms or joins a cluster if this node is in none. It lets the node vote once that is safe, and records this start
// in the state. It returns ErrCopied if the data directory is a copy and its original runs.
func (b *bootstrap) run(ctx context.Context) error {
	if len(b.raft.Servers()) == 0 {
		if err := b.formOrJoin(ctx); err != nil {
			return err
		}
	}
	if b.identity.get().Phase == phaseRecovered {
		if err := b.checkOnlyCluster(ctx); err != nil {
			return err
		}
	}
	if err := b.checkCopied(ctx, b.id, b.identity.boots(b.advertise), proposeTimeout); err != nil {
		return err
	}
	close(b.unique)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return b.votes.run(ctx) })
	group.Go(func() error {
		if err := b.votes.recordBoot(ctx); err != nil {
			return err
		}
		// Store the members now: trackRemovals finds a removed node by comparing with the stored members.
		if err := b.trackRemovals(); err != nil {
			b.log.info("can't store the list of members", "", err)
		}
		for {
			changed := b.votes.changed.Wait()
			if b.Voting() || b.identity.get().outdated() { // with an outdated disk, a node is ready before it may vote
				close(b.ready)
				return nil
			}
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
			}
		}
	})
	return group.Wait()
}

// formOrJoin makes this node form or join a cluster. It returns when the node has a Raft configuration.
func (b *bootstrap) formOrJoin(ctx context.Context) error {
	own := b.identity.get()
	if b.formsAlone() {
		return b.form([]raft.Server{b.server(raft.Voter)})
	}
	if own.BootstrapVote != "" && !own.outdated() {
		// This node was restarted after its bootstrap vote. The others may need its vote to elect their first leader.
		b.votes.enableVoting(raftnet.Position{}, false)
	}
	return wait.Retry(ctx, retryInterval, func() bool {
		err := b.tryFormOrJoin(ctx)
		if len(b.raft.Servers()) > 0 {
			b.joinFault.Store(nil)
			return true
		}
		if b.joinFault.Store(&err); err != nil {
			b.log.info("waiting for the other nodes", "", err)
		}
		return false
	})
}

// formsAlone reports whether this node forms a cluster without other nodes if it is in none.
func (b *bootstrap) formsAlone() bool {
	return len(b.seeds()) == 0 && b.cfg.BootstrapExpect <= 1 && b.identity.get().mayForm()
}

// tryFormOrJoin asks the other nodes once. It returns an error if this node can't form or join a cluster yet.
//
// A cluster forms only if all nodes in Join answer, and it includes them all. Otherwise some could form a second
// cluster while the others are down, or split their votes so that no cluster forms.
func (b *bootstrap) tryFormOrJoin(ctx context.Context) error {
	greetings := b.greet(ctx, b.seeds())
	found := b.othersIn(greetings)
	if slices.ContainsFunc(found, func(g greeting) bool { return g.Formed }) {
		return b.requestJoin(ctx, found)
	}
	if silent := silentIn(greetings, b.cfg.BootstrapExpect); len(silent) > 0 {
		return fmt.Errorf("no answer from %s; a new cluster needs all nodes in the setting join, "+
			"and each must listen there (--cluster-listen)", strings.Join(silent, ", "))
	}
	all := append(slices.Clone(found), greeting{hello: b.hello(), at: b.advertise})
	if i := slices.IndexFunc(all, func(g greeting) bool { return !g.MayForm }); i >= 0 {
		return fmt.Errorf("the node at %s was reset and knows no cluster; let it join one with `pier cluster join`, "+
			"or stop it and get its images back with `pier cluster recover`", all[i].at)
	}
	if len(all) != b.cfg.BootstrapExpect {
		return fmt.Errorf("bootstrap-expect is %d, but there are %d nodes (this one and those in join); "+
			"to form a new cluster, join must lead to all its nodes, and bootstrap-expect must be their number",
			b.cfg.BootstrapExpect, len(all))
	}
	if !slices.ContainsFunc(all, func(g greeting) bool { return !g.Traits.NonVoter }) {
		return errors.New("all nodes run with --voter=false; restart at least one without it")
	}
	if len(all) == 1 && b.cfg.Capacity == 0 {
		return errAloneAsCache
	}
	for _, g := range found { // before any vote, since a cluster with wrong addresses could not elect a leader
		if err := b.checkAdvertised(ctx, g.ID, g.Address); err != nil {
			return err
		}
	}
	if first := initiator(all); first != b.id {
		return b.checkVote(first)
	}
	return b.tryForm(ctx, found)
}

// checkAdvertised returns an error unless another node answers at the address that it advertises.
func (b *bootstrap) checkAdvertised(ctx context.Context, id model.NodeID, address string) error {
	if address == b.advertise || !b.answersAt(ctx, id, address) {
		return unreachable(address)
	}
	return nil
}

func (b *bootstrap) server(suffrage raft.ServerSuffrage) raft.Server {
	return raft.Server{Suffrage: suffrage, ID: raft.ServerID(b.id), Address: raft.ServerAddress(b.advertise)}
}

// initiator returns the node that forms the cluster: the one with the lowest rank, and then the lowest ID. If some
// nodes have already received a bootstrap vote, only they count.
func initiator(all []greeting) model.NodeID {
	candidates := slices.DeleteFunc(slices.Clone(all), func(h greeting) bool {
		return !slices.ContainsFunc(all, func(voter greeting) bool { return voter.BootstrapVote == h.ID })
	})
	if len(candidates) == 0 {
		candidates = all
	}
	return slices.MinFunc(candidates, func(a, b greeting) int {
		return cmp.Or(cmp.Compare(a.Traits.rank(), b.Traits.rank()), cmp.Compare(a.ID, b.ID))
	}).ID
}

// tryForm forms a cluster if all others vote for this node. Each node votes only once, also after a restart, so two
// groups with a node in common can't both form a cluster.
func (b *bootstrap) tryForm(ctx context.Context, others []greeting) error {
	if err := b.vote(b.id); err != nil {
		return err
	}
	all := []hello{b.hello()}
	for _, o := range others {
		var granted hello
		err := b.peers.callAddress(ctx, o.at, "bootstrap-vote", b.advertise, &granted)
		if err == nil && granted.ID != o.ID {
			err = errors.New("another node answers there now")
		}
		if err != nil {
			return fmt.Errorf("no vote from %s to form the cluster: %w", o.at, err)
		}
		all = append(all, granted)
	}
	var servers []raft.Server
	voters := firstVoters(all, b.cfg.MaxVoters)
	for _, n := range all {
		s := raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(n.ID), Address: raft.ServerAddress(n.Address)}
		if voters[n.ID] {
			s.Suffrage = raft.Voter
		}
		servers = append(servers, s)
	}
	return b.form(servers)
}

func (b *bootstrap) form(servers []raft.Server) error {
	err := b.raft.Bootstrap(servers)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("form the cluster: %w", err)
	}
	return nil
}

// vote durably records this node's vote for the candidate that forms the cluster. It returns an error if this node has
// voted for another candidate.
func (b *bootstrap) vote(candidate model.NodeID) error {
	if b.identity.get().BootstrapVote != "" {
		return b.checkVote(candidate)
	}
	err := b.identity.update(func(id *identity) { id.BootstrapVote = cmp.Or(id.BootstrapVote, candidate) })
	return errors.Join(err, b.checkVote(candidate))
}

// checkVote returns an error if this node has voted for another candidate. That candidate has probably lost its disk,
// or can't get all votes. But only the operator may undo the vote: the candidate may have moved and formed a cluster
// that needs this node.
func (b *bootstrap) checkVote(candidate model.NodeID) error {
	own := b.identity.get().BootstrapVote
	if own == "" || own == candidate {
		return nil
	}
	return fmt.Errorf("%s has voted for node %s, which can't form the cluster any more; stop %s, delete %s and %s, "+
		"and start it again", b.cfg.Name, own, b.cfg.Name,
		filepath.Join(b.cfg.DataDir, identityFile), filepath.Join(b.cfg.DataDir, logFile))
}

func (b *bootstrap) serveVote(ctx context.Context, from model.NodeID, address string) (hello, error) {
	if len(b.raft.Servers()) > 0 {
		return hello{}, errors.New("this node is in a cluster already")
	}
	if err := b.checkAdvertised(ctx, from, address); err != nil {
		return hello{}, err
	}
	if err := b.vote(from); err != nil {
		return hello{}, err
	}
	// This node was never in a cluster, so its disk can't lack votes, and it may vote in Raft's elections at once. If
	// it first waited for the leader's configuration, no leader could ever be elected.
	b.votes.enableVoting(raftnet.Position{}, false)
	return b.hello(), nil
}

// requestJoin asks the nodes of a cluster to add this node, until one of them accepts: some may be cut off or removed.
// This node has joined when it receives the leader's log.
func (b *bootstrap) requestJoin(ctx context.Context, found []greeting) (err error) {
	for _, h := range found {
		if !h.Formed {
			continue
		}
		if err = b.checkAdvertised(ctx, h.ID, h.Address); err != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
		err = b.peers.callAddress(ctx, h.at, "join", b.memberInfo(), nil)
		cancel()
		if err == nil {
			return nil
		}
		err = fmt.Errorf("the cluster at %s doesn't accept this node yet: %w", h.at, err)
	}
	return err
}

// joinGossip contacts the members while gossip knows no other live node. Every few seconds it also tries the members
// that seem dead: otherwise two halves of a cluster that were cut off from each other would never find each other
// again.
func (b *bootstrap) joinGossip(ctx context.Context) error {
	var last time.Time
	wait.Every(ctx, contactInterval, func() {
		switch {
		case !isClosed(b.unique): // a clone must not announce its address as that of the member
		case b.identity.isRemoved() || len(b.raft.Servers()) < 2:
		case b.gossip.Alone():
			b.gossip.Join(b.seeds())
		case time.Since(last) > deadMemberInterval:
			last = time.Now()
			for _, s := range b.raft.Servers() {
				if h, _ := b.gossip.Hint(model.NodeID(s.ID)); h.State != gossip.Alive && model.NodeID(s.ID) != b.id {
					b.gossip.Join([]string{string(s.Address)})
				}
			}
		}
	})
	return nil
}

// assignClusterID gives a new cluster its ID. It first waits for the latest state, since a new leader may not yet have
// applied the ID that the previous leader chose.
func (r *reconciler) assignClusterID(ctx context.Context) {
	unnamed := func() bool {
		id, err := r.records.ClusterID()
		return err == nil && id == ""
	}
	if !unnamed() || r.reads.ReadIndex(ctx) != nil || !unnamed() {
		return
	}
	if err := r.records.SetClusterID(ctx, uuid.NewString()); err != nil {
		r.cfg.Logger.Debug("the cluster has no ID yet", "err", err)
	}
}
