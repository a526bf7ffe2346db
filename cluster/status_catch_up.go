package cluster

import (
	"errors"
	"slices"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// OthersCaughtUp reports whether the other storage nodes have caught up since they started. running covers those that
// respond, and all means that none is silent either. Both are false without a quorum, or if no such node responds.
func (s Status) OthersCaughtUp() (running, all bool) {
	all = true
	for _, n := range s.Nodes {
		switch {
		case n.Self || n.Capacity == 0:
		case n.CatchingUp:
			return false, false
		case n.answers:
			running = s.Quorum
		default:
			all = false
		}
	}

	return running, running && all
}

// CheckReplicated returns nil if the nodes have made all the replicas that they can make, and the loss of one more disk
// would lose no blob. It ignores blobs that no member has, and asks for no more replicas than the settings do. The
// error names no node, because the probes show it to anyone.
func (s Status) CheckReplicated() error {
	if !s.Quorum || s.ReplicasUnknown {
		return errors.New("not all nodes have confirmed their replicas yet; see `pier cluster status`")
	}

	// A blob without replicas is lost, unless a silent node has it.
	now := s.now
	isSilent := func(n NodeStatus) bool { return !n.answers && n.Capacity > 0 }
	if !slices.ContainsFunc(s.Nodes, isSilent) {
		isLost := func(g placement.Group) bool { return len(g.Nodes) == 0 }
		now.census.Groups = slices.DeleteFunc(slices.Clone(now.census.Groups), isLost)
	}

	// A node whose downloads keep failing no longer counts as fetching, but it will try again.
	canCopy := slices.ContainsFunc(now.census.Groups, func(g placement.Group) bool { return !g.Arriving })
	isCopying := func(n NodeStatus) bool {
		return now.health[n.ID].Stores && (n.Fetching || canCopy && n.MissingFor > model.UploadGrace)
	}
	if slices.ContainsFunc(s.Nodes, isCopying) {
		return errors.New("the nodes are still copying layers; see `pier cluster status`")
	}

	if now.tolerance().Pulls < min(1, s.Replicas-1) {
		return errors.New("some layers have too few replicas on working nodes; see `pier cluster status`")
	}

	return nil
}
