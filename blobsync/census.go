package blobsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

const (
	// censusTimeout limits how long Sync.Census waits for the nodes.
	censusTimeout = 3 * time.Second
	// settleTime is how long a node waits for the latest uploads to arrive before it reports them as missing, so that
	// ordinary pushes don't show in the status. settlePause is the polling interval during that wait.
	settleTime  = time.Second
	settlePause = 10 * time.Millisecond
)

// errUnconfirmed means that a node can't yet report which blobs it lacks, or where their replicas are.
var errUnconfirmed = errors.New("this node is still checking which blobs it lacks")

// inventoryRequest asks a node about the blobs that it should hold but lacks.
type inventoryRequest struct {
	Placement string         `json:"placement"` // the Fingerprint of the caller's layout
	Index     uint64         `json:"index"`     // the log index after which uploads are ignored
	Nodes     []model.NodeID `json:"nodes"`     // the nodes whose replicas count
}

// inventory is a node's response to an inventoryRequest. It covers the blobs uploaded up to the log index Index. Groups
// lists where the node's missing blobs have replicas. The node has every other blob that it should hold.
type inventory struct {
	Index  uint64            `json:"index"`
	Groups []placement.Group `json:"groups"`
}

// Census asks the nodes how the actual placement of replicas differs from layout, and returns within three seconds.
// Only replicas on the nodes listed in backlogs are counted, so backlogs must have an entry for each reachable node. A
// node that can't report in time is listed as unconfirmed.
//
// The work grows with the number of missing replicas rather than with the number of blobs, because each node already
// knows which blobs it lacks.
func (s *Sync) Census(
	ctx context.Context, layout *placement.Layout, backlogs map[model.NodeID]model.Backlog,
) placement.Census {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()

	silent := func(id model.NodeID) bool {
		_, answers := backlogs[id]
		return !answers
	}
	holders := slices.DeleteFunc(layout.Active(), silent)

	_, index, _ := s.index.Uploads(0)
	request := inventoryRequest{Placement: layout.Fingerprint(), Index: index, Nodes: slices.Sorted(maps.Keys(backlogs))}

	results := peerrpc.AskAll(ctx, holders, func(id model.NodeID) ([]placement.Group, error) {
		return s.groupsOf(ctx, id, request)
	})

	var census placement.Census
	for _, id := range holders {
		groups, confirmed := results[id]
		if !confirmed {
			census.Unconfirmed = append(census.Unconfirmed, id)
		}
		census.Groups = append(census.Groups, groups...)
	}

	return census
}

// groupsOf locates the replicas of the blobs that a node lacks.
func (s *Sync) groupsOf(ctx context.Context, id model.NodeID, request inventoryRequest) ([]placement.Group, error) {
	own, err := s.askInventory(ctx, id, request)
	if err != nil || own.Index >= request.Index {
		return own.Groups, err
	}

	// The node hasn't heard of the latest uploads yet, so this node looks up their replicas itself.
	uploads, _, complete := s.index.Uploads(own.Index)
	if !complete {
		return nil, errUnconfirmed
	}

	latest, err := s.survey(ctx, request.Nodes, uploads, true)
	return append(own.Groups, latest...), err
}

func (s *Sync) askInventory(ctx context.Context, id model.NodeID, request inventoryRequest) (inventory, error) {
	if id == s.peers.ID() {
		return s.takeInventory(ctx, request)
	}

	var response inventory
	err := s.rpc().Call(ctx, id, "inventory", request, &response)
	return response, err
}

// takeInventory looks up the replicas of the blobs that this node lacks.
func (s *Sync) takeInventory(ctx context.Context, request inventoryRequest) (inventory, error) {
	settling, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()

	var done comparison
	_ = wait.Retry(settling, settlePause, func() bool {
		done = s.comparer.progress()
		return done.placement == request.Placement && done.index >= request.Index
	})
	if done.placement != request.Placement {
		return inventory{}, errUnconfirmed
	}

	lacking, surveyed, err := s.surveyor.unsurveyed(request)
	if err != nil {
		return inventory{}, err
	}

	arriving := slices.DeleteFunc(lacking.arriving, func(b model.Blob) bool { return b.Since > request.Index })
	_ = wait.Retry(settling, settlePause, func() bool {
		arriving = slices.DeleteFunc(arriving, s.keepsFile)
		return len(arriving) == 0
	})

	late, err := s.survey(ctx, request.Nodes, lacking.overdue, false)
	if err != nil {
		return inventory{}, err
	}

	// A survey of arriving blobs skips those without a manifest. A node that lags may just not have the manifest yet.
	upToDate := done.index >= request.Index
	recent, err := s.survey(ctx, request.Nodes, arriving, upToDate)
	for i := range recent {
		recent[i].Arriving = true
	}

	return inventory{Index: done.index, Groups: slices.Concat(surveyed, late, recent)}, err
}

// CheckCaughtUp returns nil if this node has the blobs that it should hold, and otherwise an error that describes what
// remains to be done. It ignores new uploads, and blobs that the node keeps failing to fetch, for example because
// another node is down.
func (s *Sync) CheckCaughtUp() error {
	done := s.comparer.progress()
	layout := s.layout()
	if done.placement != layout.Fingerprint() || done.epoch != layout.Node(s.peers.ID()).Epoch {
		return errUnconfirmed
	}

	if left := s.missing.fetchable(); left > 0 {
		return fmt.Errorf("this node has yet to fetch %s", english.Plural(left, "blob", ""))
	}

	return nil
}

// IsFetching reports whether this node is catching up on blobs, and can expect to get them.
func (s *Sync) IsFetching() bool { return s.CheckCaughtUp() != nil }
