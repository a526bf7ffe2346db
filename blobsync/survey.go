package blobsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

// In a survey, a node finds out which other nodes have the blobs that it lacks. Sync.Census combines the surveys of all
// nodes for the cluster's status.

const (
	// maxInstantSurvey is how many missing blobs a node looks up while a census waits. A larger backlog is surveyed in
	// the background.
	maxInstantSurvey = 500

	// surveyAfter is how many blobs a full node leaves to other nodes before it starts a background survey by itself.
	// Otherwise, ordinary pushes would pile up more blobs than the next census can look up.
	surveyAfter = maxInstantSurvey / 5

	// After a background survey, a node pauses for surveyPauseFactor times as long as the survey took, and at least for
	// minSurveyPause.
	surveyPauseFactor = 20
	minSurveyPause    = 2 * time.Second

	// maxSurveyPause is how long a node waits before it repeats a background survey without being asked to.
	maxSurveyPause = 15 * time.Minute
)

// listQuery asks a node about some blobs, and returns the digests of those that the node confirms. cluster.askHave is
// an example.
type listQuery func(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error)

// locate sends a query about blobs to all the given nodes. For each blob, it returns the nodes that confirmed it, in
// the given order. It also returns the nodes that didn't respond.
func locate(
	ctx context.Context, ask listQuery, nodes []model.NodeID, blobs []model.Blob,
) (replicas map[digest.Digest][]model.NodeID, silent []model.NodeID) {
	if len(blobs) == 0 {
		return nil, nil
	}

	// A slow query may still read the slice after locate has returned and the caller has modified it.
	blobs = slices.Clone(blobs)
	results := peerrpc.AskAll(ctx, nodes, func(id model.NodeID) ([]digest.Digest, error) { return ask(ctx, id, blobs) })

	replicas = make(map[digest.Digest][]model.NodeID, len(blobs))
	for _, id := range nodes {
		digests, answered := results[id]
		if !answered {
			silent = append(silent, id)
		}

		// A blob that was uploaded twice may be listed twice.
		for _, d := range digests {
			if !slices.Contains(replicas[d], id) {
				replicas[d] = append(replicas[d], id)
			}
		}
	}

	return replicas, silent
}

// survey asks nodes which of the blobs they have, and groups the blobs by the set of nodes that have them. Set arriving
// if the blobs are recent uploads. survey fails if any node doesn't respond.
func (c *cluster) survey(
	ctx context.Context, nodes []model.NodeID, blobs []model.Blob, arriving bool,
) ([]placement.Group, error) {
	blobs = filterBlobs(blobs, func(b model.Blob) bool { return !c.objectState(b).IsStored() })

	replicas, silent := locate(ctx, c.askHave, nodes, blobs)
	if len(silent) > 0 {
		return nil, fmt.Errorf("the nodes %v didn't say which blobs they have", silent)
	}

	// A blob from an unfinished push may have any number of replicas, because the push was never acknowledged. Finding out
	// whether an image references a blob is expensive, so that is done only for blobs with suspiciously few replicas.
	expected := 1
	if arriving {
		expected = c.layout().Replicas()
	}

	var counted, doubtful []digest.Digest
	for _, b := range blobs {
		if _, err := c.index.Blob(b.Digest); errors.Is(err, ErrUnwanted) {
			continue
		}

		if len(replicas[b.Digest]) < expected {
			doubtful = append(doubtful, b.Digest)
		} else {
			counted = append(counted, b.Digest)
		}
	}

	if len(doubtful) > 0 {
		needed, err := c.index.Needed(doubtful)
		if err != nil {
			return nil, err
		}
		counted = append(counted, needed...)
	}

	groups := make(groupSet)
	for _, d := range counted {
		groups.add(placement.Group{Nodes: replicas[d], Arriving: arriving})
	}

	return groups.list(), nil
}

// groupSet is a set of groups, keyed by their printed form.
type groupSet map[string]placement.Group

func (s groupSet) add(groups ...placement.Group) {
	for _, group := range groups {
		s[fmt.Sprint(group)] = group
	}
}

func (s groupSet) list() []placement.Group { return slices.Collect(maps.Values(s)) }

// surveyor looks up the replicas of missing blobs in the background when there are too many for a census to wait for,
// as during the repair of a large registry. A census can safely use the last result: while the placement stays the
// same, blobs only gain replicas or move to higher-ranking nodes.
type surveyor struct {
	*cluster
	comparer *comparer
	missing  *missingBlobs

	wanted    chan struct{} // signals to run that a survey is wanted
	displaced atomic.Int64  // how many times this node has left a blob to another node for lack of space
	last      atomic.Pointer[surveyResult]
}

// surveyResult is the result of a background survey.
type surveyResult struct {
	comparison                // the comparer's progress when the survey began
	nodes      []model.NodeID // the nodes that were asked
	noted      uint64         // the pending.number up to which the survey covers the missing blobs
	groups     []placement.Group
}

// run makes a background survey whenever one is wanted, and after each maxSurveyPause, until ctx ends.
func (s *surveyor) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wanted:
		case <-time.After(maxSurveyPause):
		}

		began := time.Now()
		result, err := s.surveyBacklog(ctx)
		s.last.Store(result)

		pause := max(minSurveyPause, surveyPauseFactor*time.Since(began))
		if err != nil {
			s.cfg.Logger.Debug("can't count the replicas of the missing blobs", "err", err)
			pause = minSurveyPause
		}
		_ = wait.Sleep(ctx, pause)
	}
}

// surveyBacklog surveys the overdue blobs that this node lacks. It returns nil if there is nothing to survey.
func (s *surveyor) surveyBacklog(ctx context.Context) (*surveyResult, error) {
	done := s.comparer.progress()
	lacking, _ := s.missing.list(0, math.MaxInt)

	if len(lacking.overdue) == 0 {
		return nil, nil
	}

	nodes := s.answering(ctx)
	groups := make(groupSet)

	for page := range slices.Chunk(lacking.overdue, pageSize) {
		found, err := s.survey(ctx, nodes, page, false)
		if err != nil {
			return nil, err
		}
		groups.add(found...)
	}

	return &surveyResult{comparison: done, nodes: nodes, noted: lacking.noted, groups: groups.list()}, nil
}

// answering returns the nodes that respond to a request right now. Gossip isn't enough, because it may still report a
// dead node as alive.
func (s *surveyor) answering(ctx context.Context) []model.NodeID {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()

	var members []model.NodeID
	for _, n := range s.peers.Nodes() {
		members = append(members, n.ID)
	}

	answers := peerrpc.AskAll(ctx, members, func(id model.NodeID) ([]digest.Digest, error) {
		return s.askHave(ctx, id, nil)
	})
	return slices.Sorted(maps.Keys(answers))
}

// noteDisplaced counts a blob that this node has left to another node for lack of space, and starts a survey after
// every surveyAfter such blobs.
func (s *surveyor) noteDisplaced() {
	count := s.displaced.Add(1)
	if count%surveyAfter == 0 {
		signal(s.wanted)
	}
}

// latest requests a new background survey, and returns the result of the previous one. It returns nil if that result is
// outdated for the request.
func (s *surveyor) latest(request inventoryRequest) *surveyResult {
	signal(s.wanted)

	result := s.last.Load()
	if result == nil {
		return nil
	}

	// The survey doesn't cover the replicas on nodes that have come back since it was made.
	returned := without(request.Nodes, result.nodes)
	if len(returned) > 0 {
		return nil
	}

	// Equal fingerprints aren't enough: the placement may have changed and changed back, and blobs may have moved.
	if result.placement != request.Placement || !result.since.Equal(s.comparer.progress().since) {
		return nil
	}

	return result
}

// unsurveyed returns the missing blobs that a census still has to look up, and the last background survey's result for
// all other missing blobs. It returns errUnconfirmed if there are too many blobs to look up.
func (s *surveyor) unsurveyed(request inventoryRequest) (missingList, []placement.Group, error) {
	if all, complete := s.missing.list(0, maxInstantSurvey); complete {
		return all, nil, nil
	}

	result := s.latest(request)
	if result == nil {
		return missingList{}, nil, errUnconfirmed
	}

	newer, complete := s.missing.list(result.noted, maxInstantSurvey)
	if !complete {
		return missingList{}, nil, errUnconfirmed
	}

	return newer, result.groups, nil
}
