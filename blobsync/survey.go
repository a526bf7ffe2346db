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
	"pier/internal/wait"
)

const (
	// maxInstantSurvey is how many missing blobs a node looks up while a census waits. It surveys a larger backlog in the
	// background.
	maxInstantSurvey = 500
	// surveyAfter is after how many displaced blobs a node surveys them although nobody has asked, so that ordinary pushes
	// don't leave too many for the next census.
	surveyAfter = maxInstantSurvey / 5
	// After a survey in the background, a node rests for surveyPauseFactor times as long as the survey took, and at least for
	// minSurveyPause.
	surveyPauseFactor = 20
	minSurveyPause    = 2 * time.Second
	// maxSurveyPause is the time after which a large backlog is surveyed again although nobody has asked.
	maxSurveyPause = 15 * time.Minute
)

// listQuery asks a node about some blobs, and returns those for which the answer is yes.
type listQuery func(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error)

// locate asks nodes about blobs. For each blob, it returns the nodes that said yes, in the given order. It also returns
// the nodes that didn't answer.
func locate(
	ctx context.Context, ask listQuery, nodes []model.NodeID, blobs []model.Blob,
) (replicas map[digest.Digest][]model.NodeID, silent []model.NodeID) {
	if len(blobs) == 0 {
		return nil, nil
	}

	blobs = slices.Clone(blobs) // a late call may still read them
	results := askAll(ctx, nodes, func(id model.NodeID) ([]digest.Digest, error) { return ask(ctx, id, blobs) })

	replicas = make(map[digest.Digest][]model.NodeID, len(blobs))
	for _, id := range nodes {
		digests, answered := results[id]
		if !answered {
			silent = append(silent, id)
		}

		for _, d := range digests {
			if !slices.Contains(replicas[d], id) { // a blob that was uploaded twice may be listed twice
				replicas[d] = append(replicas[d], id)
			}
		}
	}

	return replicas, silent
}

// survey asks nodes which of the blobs they have, and returns the distinct groups. It fails if a node doesn't answer.
func (c *cluster) survey(
	ctx context.Context, nodes []model.NodeID, blobs []model.Blob, arriving bool,
) ([]placement.Group, error) {
	replicas, silent := locate(ctx, c.askHave, nodes, blobs)
	if len(silent) > 0 {
		return nil, fmt.Errorf("the nodes %v didn't say which blobs they have", silent)
	}

	// A blob of an unfinished or interrupted push may have any number of replicas, since nothing was promised about it.
	// Telling it from the blob of an image is expensive, so only blobs with suspiciously few replicas are looked up.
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

// groupSet holds each group once.
type groupSet map[string]placement.Group

func (s groupSet) add(groups ...placement.Group) {
	for _, group := range groups {
		s[fmt.Sprint(group)] = group
	}
}

func (s groupSet) list() []placement.Group { return slices.Collect(maps.Values(s)) }

// surveyor surveys in the background when there are too many blobs for a census to wait for, as during the repair of a
// large registry. While the placement stays the same, blobs only gain replicas or move to better nodes, so a census can
// use the last result.
type surveyor struct {
	*Sync
	wanted    chan struct{} // wakes run
	wantsFull atomic.Bool   // the next survey is to cover all blobs, see Sync.legacyGroups
	displaced atomic.Int64  // calls of noteDisplaced
	last      atomic.Pointer[surveyResult]
}

// surveyResult is the result of a survey in the background.
type surveyResult struct {
	comparison                // the placement under which it was made
	nodes      []model.NodeID // the nodes that were asked
	noted      uint64         // it covers the missing blobs up to this pending.number
	full       bool           // it covers all other blobs too
	groups     []placement.Group
}

func (s *surveyor) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wanted:
		case <-time.After(maxSurveyPause):
		}

		began := time.Now()
		result, err := s.surveyBacklog(ctx, s.wantsFull.Swap(false))
		s.last.Store(result)

		pause := max(minSurveyPause, surveyPauseFactor*time.Since(began))
		if err != nil {
			s.cfg.Logger.Debug("can't count the replicas of the missing blobs", "err", err)
			pause = minSurveyPause
		}
		_ = wait.Sleep(ctx, pause)
	}
}

// surveyBacklog surveys the overdue blobs that this node lacks, or all blobs if full is true. It returns nil if there
// is nothing to survey.
func (s *surveyor) surveyBacklog(ctx context.Context, full bool) (*surveyResult, error) {
	done := s.comparer.progress()
	lacking, _ := s.missing.list(0, math.MaxInt)

	if len(lacking.overdue) == 0 && !full {
		return nil, nil
	}

	nodes := s.answering(ctx)
	groups := make(groupSet)
	surveyPage := func(page []model.Blob) error {
		found, err := s.survey(ctx, nodes, page, false)
		groups.add(found...)
		return err
	}

	for page := range slices.Chunk(lacking.overdue, pageSize) {
		if err := surveyPage(page); err != nil {
			return nil, err
		}
	}

	if full {
		// The uploads so far get time to arrive, and later ones are left out.
		if err := wait.Sleep(ctx, settleTime); err != nil {
			return nil, err
		}

		err := s.eachPage(ctx, func(page []model.Blob) error {
			earlier := slices.DeleteFunc(slices.Clone(page), func(b model.Blob) bool { return b.Since > done.index })
			return surveyPage(earlier)
		})
		if err != nil {
			return nil, err
		}
	}

	return &surveyResult{comparison: done, nodes: nodes, noted: lacking.noted, full: full, groups: groups.list()}, nil
}

// answering returns the nodes that answer a question now. Gossip may take a dead node for alive.
func (s *surveyor) answering(ctx context.Context) []model.NodeID {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()

	var members []model.NodeID
	for _, n := range s.peers.Nodes() {
		members = append(members, n.ID)
	}

	answers := askAll(ctx, members, func(id model.NodeID) ([]digest.Digest, error) { return s.askHave(ctx, id, nil) })
	return slices.Sorted(maps.Keys(answers))
}

func (s *surveyor) wake() {
	select {
	case s.wanted <- struct{}{}:
	default:
	}
}

// noteDisplaced is called for each blob that this node has left to a substitute.
func (s *surveyor) noteDisplaced() {
	if s.displaced.Add(1)%surveyAfter == 0 {
		s.wake()
	}
}

// latest asks for a new survey, and returns the last one. It returns nil if there is none that fits the request, or
// if full is true and the last survey didn't cover all blobs.
func (s *surveyor) latest(request inventoryRequest, full bool) *surveyResult {
	if full {
		s.wantsFull.Store(true)
	}

	s.wake()

	result := s.last.Load()
	if result == nil || (full && !result.full) {
		return nil
	}

	if len(without(request.Nodes, result.nodes)) > 0 { // a node has come back since
		return nil
	}

	// The same placement may have come back after a different one, under which blobs have moved.
	if result.placement != request.Placement || !result.since.Equal(s.comparer.progress().since) {
		return nil
	}

	return result
}

// unsurveyed returns the missing blobs that a census has to look up, and the groups of all other missing blobs. It
// returns errUnconfirmed if there are too many to look up.
func (s *surveyor) unsurveyed(request inventoryRequest) (missingList, []placement.Group, error) {
	if all, complete := s.missing.list(0, maxInstantSurvey); complete {
		return all, nil, nil
	}

	result := s.latest(request, false)
	if result == nil {
		return missingList{}, nil, errUnconfirmed
	}

	newer, complete := s.missing.list(result.noted, maxInstantSurvey)
	if !complete {
		return missingList{}, nil, errUnconfirmed
	}

	return newer, result.groups, nil
}
