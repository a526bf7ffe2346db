package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/internal/model"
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
	errOutvoted     = errors.New("it differs from the state of a majority of the voters")

	errStatesDiffer = &model.UnavailableError{
		Reason: "the nodes' states differ and no majority agrees, so cleanup and backups are paused; " +
			model.DamagedStateRunbook,
	}
)

// stateComparer finds out whether this node has the same state as a majority of the voters. Each node judges only
// itself, and the leader's state counts no more than any other.
type stateComparer struct {
	*node
	reads *reader

	mu           sync.Mutex
	decidedIndex uint64 // the log index of the last result; earlier checksums no longer matter
	agreedAt     time.Time
}

func (c *stateComparer) register(mux *http.ServeMux) {
	mux.HandleFunc("GET /cluster/state", c.serveState)
	handle(mux, "checksums", func(_ context.Context, _ model.NodeID, since uint64) ([]model.StateChecksum, error) {
		return c.state.Checksums(since), nil
	})
}

// StateAgreed returns when a majority of the voters was last found to have the same state as this node. The time is
// zero if that hasn't happened since the node started.
func (c *stateComparer) StateAgreed() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.agreedAt
}

// run compares the states until ctx is canceled. After a start, it tries every second until they agree.
func (c *stateComparer) run(ctx context.Context) error {
	wait.Every(ctx, time.Second, func() {
		if time.Since(c.StateAgreed()) >= compareInterval {
			_ = c.compare(ctx)
		}
	})

	return nil
}

// compare asks the voters for their checksums, and acts on the result. It returns nil if a majority agrees with this
// node, and if this node has no checksum to compare.
func (c *stateComparer) compare(ctx context.Context) error {
	c.mu.Lock()
	since := c.decidedIndex
	c.mu.Unlock()

	own := c.state.Checksums(since)
	if len(own) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	voters := votersOf(c.raft.Servers())
	reports := make([][]model.StateChecksum, len(voters))
	parallel(voters, func(i int, id model.NodeID) {
		if id == c.id {
			reports[i] = own
			return
		}
		_ = c.peers.call(ctx, id, "checksums", own[0].Index, &reports[i]) // An unreachable voter abstains.
	})

	index, err := tally(own, reports)
	c.conclude(index, err)
	return err
}

// conclude acts on a result of tally. A dispute outlasts the node that caused it, and ends only when a majority agrees
// at a later log index, or at the same one.
func (c *stateComparer) conclude(index uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if index < c.decidedIndex {
		return
	}
	c.decidedIndex = index

	switch {
	case err == nil:
		c.agreedAt = time.Now()
		c.state.SetDispute(nil)
	case errors.Is(err, errOutvoted):
		c.state.MarkDamaged(fmt.Errorf("%w at log entry %d", err, index))
	case errors.Is(err, errStatesDiffer) && c.state.Dispute() == nil:
		c.cfg.Logger.Error(err.Error(), "index", index)
		c.state.SetDispute(err)
	}
}

// tally compares this node's checksums with the reports of all voters, and returns the log index that decides. The
// error is nil if a majority has this node's checksum there, and errOutvoted if a majority shares another checksum. It
// is errStatesDiffer if a voter differs after the last such majority, and otherwise errNoComparison.
func tally(own []model.StateChecksum, reports [][]model.StateChecksum) (uint64, error) {
	var differsAt uint64

	for _, mine := range slices.Backward(own) {
		agreeing, differing := countVotes(mine, reports)
		if 2*differing > len(reports) {
			return mine.Index, errOutvoted
		}

		if 2*agreeing > len(reports) {
			if differsAt == 0 {
				return mine.Index, nil
			}
			break
		}

		if differing > 0 {
			differsAt = mine.Index
		}
	}

	if differsAt > 0 {
		return differsAt, errStatesDiffer
	}
	return 0, errNoComparison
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
