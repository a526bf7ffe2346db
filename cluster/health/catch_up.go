package health

import (
	"errors"
	"slices"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// ErrSilentMember is the error of Status.CheckSilentMembers.
var ErrSilentMember = errors.New("a member doesn't answer, and the cluster can't spare another; " +
	"start that member, or remove it with `pier cluster remove`")

// OthersCaughtUp reports whether the other storage nodes that respond have all caught up since they started. It is
// false without a quorum, or if no such node responds.
func (s Status) OthersCaughtUp() bool {
	isCatchingUp := func(n NodeStatus) bool { return !n.Self && n.Capacity > 0 && n.CatchingUp }
	return s.Quorum && s.HasReadyPeer() && !slices.ContainsFunc(s.Nodes, isCatchingUp)
}

// HasReadyPeer reports whether another storage node has caught up, and can take this node's clients.
func (s Status) HasReadyPeer() bool {
	return slices.ContainsFunc(s.Nodes, NodeStatus.isReadyPeer)
}

func (n NodeStatus) isReadyPeer() bool {
	return !n.Self && n.Capacity > 0 && n.Answers && !n.CatchingUp && !n.StateHalted && !n.Stopping
}

// CheckCopied returns nil if this node has fetched all the blobs that it can get. Like those of CheckReplicated, its
// errors name no node, because the probes show them to anyone.
func (s Status) CheckCopied() error {
	return s.checkCopied(func(n NodeStatus) bool { return n.Self })
}

func (s Status) checkCopied(selected func(NodeStatus) bool) error {
	if !s.Quorum || s.ReplicasUnknown {
		return errors.New("not all nodes have confirmed their replicas yet; see `pier cluster status`")
	}

	// A node whose downloads keep failing no longer counts as fetching, but it will try again.
	hasSource := func(g placement.Group) bool { return len(g.Nodes) > 0 && !g.Arriving }
	canCopy := slices.ContainsFunc(s.Census.Groups, hasSource)

	for _, n := range s.Nodes {
		isCopying := n.Fetching || (n.Overdue && canCopy)
		if selected(n) && isCopying {
			return errors.New("the nodes are still copying layers; see `pier cluster status`")
		}
	}

	return nil
}

// CheckReplicated returns nil if the nodes have made all the replicas that they can make, and the loss of one more disk
// would lose no blob. It ignores blobs that no member has, and asks for no more replicas than the settings do.
func (s Status) CheckReplicated() error {
	now := s.scenario()
	stores := func(n NodeStatus) bool { return now.health[n.ID].Stores }
	if err := s.checkCopied(stores); err != nil {
		return err
	}

	// Only the disks matter here, and not whether a link or the bucket works.
	disks := make(map[model.NodeID]placement.Health)
	allAnswer := true
	for _, n := range s.Nodes {
		disks[n.ID] = placement.Health{Serves: n.Answers}
		allAnswer = allAnswer && (n.Answers || n.Capacity == 0)
	}

	// A blob without replicas is lost, unless a silent node has it.
	isLost := func(g placement.Group) bool { return allAnswer && len(g.Nodes) == 0 }
	census := placement.Census{Groups: slices.DeleteFunc(slices.Clone(s.Census.Groups), isLost)}

	if now.layout.Tolerance(disks, census).Pulls < min(1, s.Replicas-1) {
		return errors.New("some layers have too few replicas on working nodes; see `pier cluster status`")
	}

	return nil
}

// CheckSilentMembers returns an error if a member doesn't respond, and stopping one more node would stop pushes. That
// is where automation ends up if it replaces machines at new addresses, and doesn't let the old nodes leave.
func (s Status) CheckSilentMembers() error {
	isSilent := func(n NodeStatus) bool { return !n.Answers && (n.Votes || n.Capacity > 0) }
	if s.CanFail < 1 && slices.ContainsFunc(s.Nodes, isSilent) {
		return ErrSilentMember
	}

	return nil
}
