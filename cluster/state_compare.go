package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"pier/cluster/health"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

const (
	// compareInterval is how often a node compares its state with the voters' states. A comparison is so cheap that a
	// snapshot, a compaction or a scrub needs no comparison of its own.
	compareInterval = 10 * time.Second
	// compareTimeout is how long a comparison waits for a voter.
	compareTimeout = 2 * time.Second
)

var (
	errNoComparison = errors.New("too few voters have reported a checksum for the same log entry")
	errStateDamaged = errors.New("this node has no checksum to compare, because its state is damaged")
	errOutvoted     = errors.New("it differs from the state of a majority of the voters")

	errStatesDiffer = &model.UnavailableError{
		Reason: "the nodes' states differ and no majority agrees, so cleanup and backups are paused; " +
			model.DamagedStateRunbook,
	}
)

// stateComparer finds out whether this node has the same state as a majority of the voters. Each node judges only
// itself, and the leader's state counts no more than any other.
type stateComparer struct {
	node  *node
	reads *reader

	agreedAt   atomic.Pointer[time.Time]
	noneIntact atomic.Bool // see HasIntactPeer
	readyPeer  atomic.Bool // see HasReadyPeer

	comparing    chan struct{} // a lock that is held during a comparison
	decidedIndex uint64        // the log index of the last result; earlier checksums no longer matter
}

func (c *stateComparer) register(mux *http.ServeMux) {
	mux.HandleFunc("GET /cluster/state", c.serveState)
	handle(mux, "checksums", func(_ context.Context, _ model.NodeID, since uint64) ([]model.StateChecksum, error) {
		if c.node.state.Damage() != nil {
			return nil, errStateDamaged
		}
		return c.node.state.Checksums(since), nil
	})
}

// StateAgreed returns when a majority of the voters was last found to have the same state as this node. The time is
// zero if that hasn't happened since the node started.
func (c *Cluster) StateAgreed() time.Time {
	return c.stateComparer.stateAgreed()
}

func (c *stateComparer) stateAgreed() time.Time {
	if at := c.agreedAt.Load(); at != nil {
		return *at
	}

	return time.Time{}
}

// run compares the states until ctx is canceled. After a start, it tries every second until they agree.
func (c *stateComparer) run(ctx context.Context) error {
	wait.Every(ctx, time.Second, func() {
		if c.node.state.Damage() != nil {
			c.lookForIntactPeer(ctx)
			return
		}
		if c.node.state.Halted() != nil {
			c.readyPeer.Store(c.node.FindReadyPeer(ctx))
		}

		if time.Since(c.stateAgreed()) < compareInterval {
			return
		}

		wasDisputed := c.node.state.Dispute() != nil
		if err := c.compare(ctx); errors.Is(err, errStatesDiffer) && !wasDisputed {
			c.node.cfg.Logger.Error(err.Error(), "peers", c.node.identity.get().Disputes)
			_ = c.node.state.Verify(ctx) // If this node's own file is damaged, that settles the dispute.
		}
	})

	return nil
}

// HasIntactPeer reports whether a node with a damaged state can leave its clients to another member. Until it has asked
// the other members, it assumes so. HasIntactPeer doesn't block.
func (c *Cluster) HasIntactPeer() bool {
	return len(c.raft.Servers()) > 1 && !c.stateComparer.noneIntact.Load()
}

// lookForIntactPeer records whether any member responds without calling its own state damaged.
func (c *stateComparer) lookForIntactPeer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	var found atomic.Bool
	peerrpc.Each(c.node.Members(), func(_ int, member health.Member) {
		if !member.Self && c.node.peers.call(ctx, member.ID, "checksums", uint64(math.MaxUint64), nil) == nil {
			found.Store(true)
		}
	})

	c.noneIntact.Store(!found.Load())
}

// HasReadyPeer reports whether a node that has halted at a log entry can leave its clients to another member. Until it
// has asked, it assumes that it can't, because all nodes usually halt together. HasReadyPeer doesn't block.
func (c *Cluster) HasReadyPeer() bool {
	return c.state.Damage() == nil && c.stateComparer.readyPeer.Load()
}

// FindReadyPeer asks all members, and returns the result of health.Status.HasReadyPeer. It needs no quorum, and doesn't
// count the replicas.
func (n *node) FindReadyPeer(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	status := health.Status{Nodes: n.statusOfMembers(ctx)}
	return status.HasReadyPeer()
}

// compare asks the voters for their checksums, and acts on the result. It returns nil if a majority agrees with this
// node, and if this node has no checksum to compare.
func (c *stateComparer) compare(ctx context.Context) error {
	c.comparing <- struct{}{}
	defer func() { <-c.comparing }()

	own := c.node.state.Checksums(c.decidedIndex)
	if len(own) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	voters := votersOf(c.node.raft.Servers())
	reports := make([][]model.StateChecksum, len(voters))
	errs := make([]error, len(voters))
	peerrpc.Each(voters, func(i int, id model.NodeID) {
		if id == c.node.id {
			reports[i] = own
			return
		}
		errs[i] = c.node.peers.call(ctx, id, "checksums", own[0].Index, &reports[i]) // An unreachable voter abstains.
	})

	decisive, err := tally(own, reports)

	// A dispute with a voter outlasts its absence. It ends if a majority agrees, or if that voter turns out to be damaged.
	var disputes []model.NodeID
	for i, id := range voters {
		_, differing := countVotes(decisive, reports[i:i+1])
		hasDiffered := differing > 0 || slices.Contains(c.node.identity.get().Disputes, id)
		if err != nil && hasDiffered && !errors.Is(errs[i], errStateDamaged) {
			disputes = append(disputes, id)
		}
	}

	c.conclude(decisive.Index, err, disputes)
	return err
}

// conclude acts on a result of tally. It stores the disputes, so that a restart doesn't make the state trusted again.
func (c *stateComparer) conclude(index uint64, result error, disputes []model.NodeID) {
	c.decidedIndex = max(c.decidedIndex, index)

	if result == nil {
		c.agreedAt.Store(new(time.Now()))
	}
	if errors.Is(result, errOutvoted) {
		c.node.state.MarkDamaged(fmt.Errorf("%w at log entry %d", result, index))
	}

	c.setDispute(disputes)
	if !slices.Equal(disputes, c.node.identity.get().Disputes) {
		_ = c.node.identity.update(func(id *identity) { id.Disputes = disputes }) // The next comparison tries again.
	}
}

// setDispute tells the state whether it is disputed.
func (c *stateComparer) setDispute(disputes []model.NodeID) {
	if len(disputes) > 0 {
		c.node.state.SetDispute(errStatesDiffer)
	} else {
		c.node.state.SetDispute(nil)
	}
}

// tally compares this node's checksums with the reports of all voters, and returns the one that decides. The
// error is nil if a majority has the same checksum, and errOutvoted if a majority shares another checksum. It
// is errStatesDiffer if a voter differs after the last such majority, and otherwise errNoComparison.
func tally(own []model.StateChecksum, reports [][]model.StateChecksum) (model.StateChecksum, error) {
	var disputed model.StateChecksum

	for _, mine := range slices.Backward(own) {
		agreeing, differing := countVotes(mine, reports)
		if 2*differing > len(reports) {
			return mine, errOutvoted
		}

		if 2*agreeing > len(reports) {
			if disputed.Index == 0 {
				return mine, nil
			}
			break
		}

		if differing > 0 {
			disputed = mine
		}
	}

	if disputed.Index > 0 {
		return disputed, errStatesDiffer
	}
	return model.StateChecksum{}, errNoComparison
}

// countVotes returns how many voters have the given checksum, and the largest number that share another checksum for
// the same log entry. An entry of another term isn't the same entry: then the logs differ, and Raft stops the node.
func countVotes(mine model.StateChecksum, reports [][]model.StateChecksum) (agreeing, differing int) {
	isSameEntry := func(c model.StateChecksum) bool { return c.Index == mine.Index && c.Term == mine.Term }

	votes := make(map[uint64]int)
	for _, report := range reports {
		i := slices.IndexFunc(report, isSameEntry)
		if i < 0 {
			continue
		}

		sum := report[i].Sum
		votes[sum]++
		if sum != mine.Sum {
			differing = max(differing, votes[sum])
		}
	}

	return votes[mine.Sum], differing
}
