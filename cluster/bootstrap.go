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

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/wait"
)

// retryInterval is the delay between attempts at a cluster operation, such as joining or a request to the leader.
const retryInterval = 200 * time.Millisecond

// hello is how a node describes itself to another node that is looking for a cluster.
type hello struct {
	ID            model.NodeID
	Address       string // the cluster address that the node advertises
	Formed        bool   // whether the node is in a cluster
	Serves        bool   // whether the node is ready and its cluster has a leader
	Phase         phase
	WasMember     bool // whether the node has been part of a committed Raft configuration
	MayForm       bool // whether the node is allowed to form a new cluster
	BootstrapVote model.NodeID
	Nonce         string // a random value chosen at each start, which tells clones with the same ID apart
	Traits        health.Traits
}

// bootstrap makes this node a member, either by forming a new cluster or by joining an existing one.
type bootstrap struct {
	node   *node
	votes  *voteKeeper
	unique chan struct{} // closed after checking that no other node is running with this node's identity

	unresolvedCount atomic.Int32
	votedAt         atomic.Int64 // when this node last gave another one its bootstrap vote, in Unix nanoseconds
}

func (b *bootstrap) register(mux *http.ServeMux) {
	handle(mux, "hello", func(context.Context, model.NodeID, struct{}) (hello, error) {
		return b.hello(), nil
	})
	handle(mux, "bootstrap-vote", b.serveVote)
}

func (b *bootstrap) hello() hello {
	own := b.node.identity.get()
	formed := b.node.inCluster()
	_, hasLeader := b.node.raft.Leader()

	return hello{
		ID:            b.node.id,
		Address:       b.node.advertise,
		Formed:        formed,
		Serves:        hasLeader && b.node.IsReady(),
		Phase:         own.Phase,
		WasMember:     own.wasMember(),
		MayForm:       own.mayForm(),
		BootstrapVote: own.BootstrapVote,
		Nonce:         own.Boot.Nonce,
		Traits:        b.node.cfg.traits(),
	}
}

// inCluster reports whether this node has a Raft configuration, which it gets by forming or joining a cluster.
func (n *node) inCluster() bool { return len(n.raft.Servers()) > 0 }

// run takes the node through its startup. It forms or joins a cluster if necessary, enables voting once that is safe,
// and records this start of the node in the replicated state. run returns ErrCopied if the data directory was copied
// from a node that is still running.
func (b *bootstrap) run(ctx context.Context) error {
	if !b.node.inCluster() {
		if err := b.formOrJoin(ctx); err != nil {
			return err
		}
	}

	if b.node.identity.get().Phase == phaseRecovered {
		if err := b.checkOnlyCluster(ctx); err != nil {
			return err
		}
	}

	if err := b.node.checkCopied(ctx, b.node.id, b.node.identity.boots(b.node.advertise), proposeTimeout); err != nil {
		return err
	}
	close(b.unique)

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return b.votes.run(ctx) })
	group.Go(func() error { return b.becomeReady(ctx) })
	return group.Wait()
}

// becomeReady records this start in the replicated state, and marks the node as ready once it may vote. A node whose
// disk may have lost votes or log entries (see disk_outdated.go) becomes ready without waiting until it may vote.
func (b *bootstrap) becomeReady(ctx context.Context) error {
	if err := b.votes.recordBoot(ctx); err != nil {
		return err
	}

	// Store the members right away, because later removals are detected by comparing with the stored list.
	if err := b.node.trackRemovals(); err != nil {
		b.node.log.info("can't store the list of members", "", err)
	}

	// One brief attempt usually lets the restart probe pass as soon as this node is ready.
	brief, cancel := context.WithTimeout(ctx, busyProbeInterval)
	b.node.DialBack(brief)
	cancel()

	for {
		changed := b.votes.changed.Wait()
		if b.node.Voting() || b.node.identity.get().outdated() {
			close(b.node.ready)
			return nil
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// formOrJoin keeps trying to form or join a cluster until this node has a Raft configuration or ctx is canceled.
func (b *bootstrap) formOrJoin(ctx context.Context) error {
	own := b.node.identity.get()
	if b.formsAlone() {
		return b.form([]raft.Server{b.server(raft.Voter)})
	}

	if own.BootstrapVote != "" && !own.outdated() {
		// This node restarted after casting its bootstrap vote. The others may need it to elect their first leader.
		b.votes.enableVoting(raftnet.Position{}, false)
	}

	return wait.Retry(ctx, retryInterval, func() bool {
		var err error
		if !b.node.inCluster() && !b.awaitsFirstLeader() {
			err = b.tryFormOrJoin(ctx)
		}

		if b.node.inCluster() {
			b.node.joinFault.Store(nil)
			return true
		}

		b.node.joinFault.Store(&err)
		if err != nil {
			b.node.log.info("waiting for the other nodes", "", err)
		}
		return false
	})
}

// awaitsFirstLeader reports whether the node that has this node's bootstrap vote may still be waiting for its election,
// which begins within two timeouts. That node will then send the configuration, and until then can't accept a join.
func (b *bootstrap) awaitsFirstLeader() bool {
	return time.Since(time.Unix(0, b.votedAt.Load())) < 3*b.node.cfg.RaftTimeout
}

// formsAlone reports whether this node should form a single-node cluster, assuming that it isn't in a cluster yet.
func (b *bootstrap) formsAlone() bool {
	return len(b.seeds()) == 0 && b.node.cfg.BootstrapExpect <= 1 && b.node.identity.get().mayForm()
}

// tryFormOrJoin makes one attempt to form or join a cluster. Its error says why that isn't possible yet.
//
// A new cluster forms only when all nodes in Config.Join respond, and it includes all of them. Otherwise some nodes
// could form a second cluster while the rest are down, or split their votes so that no cluster ever forms.
func (b *bootstrap) tryFormOrJoin(ctx context.Context) error {
	greetings := b.greet(ctx, b.seeds())
	others := b.othersIn(greetings)
	if slices.ContainsFunc(others, func(g greeting) bool { return g.Formed }) {
		return b.requestJoin(ctx, others)
	}

	if silent := silentIn(greetings, b.node.cfg.BootstrapExpect); len(silent) > 0 {
		return fmt.Errorf("no answer from %s; forming a new cluster requires all nodes listed in --join, "+
			"so check that each is running and listens on that address (--cluster-listen)", strings.Join(silent, ", "))
	}

	all := append(slices.Clone(others), greeting{hello: b.hello(), at: b.node.advertise})
	if err := b.checkCanForm(all); err != nil {
		return err
	}

	// Check the addresses before casting any vote, because a cluster with wrong addresses couldn't elect a leader.
	for _, other := range others {
		if err := b.checkAdvertised(ctx, other.ID, other.Address); err != nil {
			return err
		}
	}

	if candidate := initiator(all); candidate != b.node.id {
		return b.checkVote(candidate)
	}

	return b.tryForm(ctx, others)
}

// checkCanForm returns an error that tells the operator why the given nodes can't form a cluster, or nil if they can.
func (b *bootstrap) checkCanForm(all []greeting) error {
	for _, g := range all {
		if !g.MayForm {
			return fmt.Errorf("the node at %s was reset and knows no cluster to join; "+
				"let it join one with `pier cluster join`, "+
				"or stop it and get its images back with `pier cluster recover`", g.at)
		}
	}

	if len(all) != b.node.cfg.BootstrapExpect {
		return fmt.Errorf("bootstrap-expect is %d, but there are %d nodes (this one and those in --join); "+
			"to form a new cluster, list all its nodes in --join, and set --bootstrap-expect to their number",
			b.node.cfg.BootstrapExpect, len(all))
	}

	hasVoter := slices.ContainsFunc(all, func(g greeting) bool { return !g.Traits.NonVoter })
	if !hasVoter {
		return errors.New("all nodes run with --voter=false; restart at least one without it")
	}

	if len(all) == 1 && b.node.cfg.Capacity == 0 {
		return errAloneAsCache
	}

	return nil
}

// checkAdvertised returns an error unless the peer with the given ID is reachable at the address that it advertises.
func (b *bootstrap) checkAdvertised(ctx context.Context, id model.NodeID, address string) error {
	if address == b.node.advertise || !b.node.answersAt(ctx, id, address) {
		return unreachable(address)
	}

	return nil
}

// server returns this node's entry for a Raft configuration.
func (b *bootstrap) server(suffrage raft.ServerSuffrage) raft.Server {
	return raft.Server{Suffrage: suffrage, ID: raft.ServerID(b.node.id), Address: raft.ServerAddress(b.node.advertise)}
}

// initiator chooses the node that forms the cluster. It picks the most suitable leader, and breaks ties by the lowest
// ID. If any nodes have already received a bootstrap vote, only those nodes are considered.
func initiator(all []greeting) model.NodeID {
	var candidates []greeting
	for _, g := range all {
		hasVote := slices.ContainsFunc(all, func(voter greeting) bool { return voter.BootstrapVote == g.ID })
		if hasVote {
			candidates = append(candidates, g)
		}
	}
	if len(candidates) == 0 {
		candidates = all
	}

	best := slices.MinFunc(candidates, func(a, b greeting) int {
		return cmp.Or(cmp.Compare(a.Traits.Rank(), b.Traits.Rank()), cmp.Compare(a.ID, b.ID))
	})
	return best.ID
}

// tryForm forms a cluster if all other nodes give this node their bootstrap vote. Each node votes only once, even
// across restarts, so two groups that have a node in common can't both form a cluster.
func (b *bootstrap) tryForm(ctx context.Context, others []greeting) error {
	if err := b.vote(b.node.id); err != nil {
		return err
	}

	founders := []hello{b.hello()}
	for _, other := range others {
		founder, err := b.requestVote(ctx, other)
		if err != nil {
			return fmt.Errorf("could not get a vote from %s to form the cluster: %w", other.at, err)
		}
		founders = append(founders, founder)
	}

	var servers []raft.Server
	voters := firstVoters(founders, b.node.cfg.MaxVoters)
	for _, founder := range founders {
		server := raft.Server{
			Suffrage: raft.Nonvoter,
			ID:       raft.ServerID(founder.ID),
			Address:  raft.ServerAddress(founder.Address),
		}
		if voters[founder.ID] {
			server.Suffrage = raft.Voter
		}
		servers = append(servers, server)
	}

	return b.form(servers)
}

// firstVoters chooses the voters of a new cluster. founders[0] is the node that forms the cluster, so it always votes.
func firstVoters(founders []hello, maxVoters int) map[model.NodeID]bool {
	members := make([]health.Observation, len(founders))
	for i, founder := range founders {
		members[i] = health.Observation{Traits: founder.Traits, ID: founder.ID, Voter: i == 0, Alive: true, CaughtUp: true}
	}

	return health.VotersAfterPromotions(members, maxVoters)
}

// requestVote asks another node for its bootstrap vote, and returns that node's current description of itself.
func (b *bootstrap) requestVote(ctx context.Context, other greeting) (hello, error) {
	var response hello
	if err := b.node.peers.callAddress(ctx, other.at, "bootstrap-vote", b.node.advertise, &response); err != nil {
		return hello{}, err
	}

	if response.ID != other.ID {
		return hello{}, errors.New("a different node is now running at that address")
	}

	return response, nil
}

// form stores the initial Raft configuration. It does nothing if this node already has one.
func (b *bootstrap) form(servers []raft.Server) error {
	err := b.node.raft.Bootstrap(servers)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("form the cluster: %w", err)
	}

	return nil
}

// vote durably records that this node has chosen candidate to form the cluster. It returns an error if this node has
// already voted for a different candidate.
func (b *bootstrap) vote(candidate model.NodeID) error {
	if b.node.identity.get().BootstrapVote != "" {
		return b.checkVote(candidate)
	}

	err := b.node.identity.update(func(id *identity) {
		if id.BootstrapVote == "" { // A concurrent call may have cast the vote since the check above.
			id.BootstrapVote = candidate
		}
	})
	return errors.Join(err, b.checkVote(candidate))
}

// checkVote returns an error if this node has given its bootstrap vote to a node other than candidate.
//
// The node that received the vote has probably lost its disk, or can't collect all votes. But it may also have moved to
// a new address and formed a cluster that needs this node, so the vote is never undone automatically.
func (b *bootstrap) checkVote(candidate model.NodeID) error {
	votedFor := b.node.identity.get().BootstrapVote
	if votedFor == "" || votedFor == candidate {
		return nil
	}

	return fmt.Errorf("%s has voted for node %s, which can't form the cluster any more; stop %s, delete %s and %s, "+
		"and start it again", b.node.cfg.Name, votedFor, b.node.cfg.Name,
		filepath.Join(b.node.cfg.DataDir, identityFile), filepath.Join(b.node.cfg.DataDir, logFile))
}

// serveVote gives this node's bootstrap vote to the calling node, which advertises the given address.
func (b *bootstrap) serveVote(ctx context.Context, from model.NodeID, address string) (hello, error) {
	if b.node.inCluster() {
		return hello{}, errors.New("this node is already in a cluster")
	}
	if err := b.checkAdvertised(ctx, from, address); err != nil {
		return hello{}, err
	}

	if err := b.vote(from); err != nil {
		return hello{}, err
	}

	// This node has never been in a cluster, so its disk can't have lost any votes, and it may take part in Raft elections
	// right away. If it waited for a configuration from the leader, the first leader could never be elected.
	b.votes.enableVoting(raftnet.Position{}, false)
	b.votedAt.Store(time.Now().UnixNano())
	return b.hello(), nil
}

// requestJoin asks the members of a cluster, one after another, to add this node. It tries all of them because some may
// be partitioned or removed. The join is complete only when this node receives the leader's log.
func (b *bootstrap) requestJoin(ctx context.Context, others []greeting) error {
	var lastErr error
	for _, other := range others {
		if !other.Formed {
			continue
		}

		lastErr = b.joinThrough(ctx, other)
		if lastErr == nil {
			return nil
		}
	}

	return lastErr
}

// joinThrough asks one member of a cluster to add this node.
func (b *bootstrap) joinThrough(ctx context.Context, member greeting) error {
	if err := b.checkAdvertised(ctx, member.ID, member.Address); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if err := b.node.peers.callAddress(ctx, member.at, "join", b.node.memberInfo(), nil); err != nil {
		return fmt.Errorf("the cluster at %s doesn't accept this node yet: %w", member.at, err)
	}

	return nil
}
