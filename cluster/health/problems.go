package health

import (
	"cmp"
	"slices"

	"github.com/dustin/go-humanize/english"

	"pier/internal/model"
)

// clusterProblems lists what keeps the cluster as a whole from being healthy.
func (s Status) clusterProblems() []string {
	isHaltedSelf := func(n NodeStatus) bool { return n.Self && n.StateHalted }
	if slices.ContainsFunc(s.Nodes, isHaltedSelf) {
		return nil // A node whose state has halted can judge neither the quorum nor the replicas.
	}

	problems := s.pushProblems()

	voters, candidates := 0, 0
	for _, n := range s.Nodes {
		if n.Votes {
			voters++
		}
		if !n.NonVoter && n.Capacity > 0 {
			candidates++
		}
	}
	if voters < 3 && candidates >= 3 {
		problems = append(problems, "fewer than three nodes vote")
	}

	lacksBucket := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.LacksBucket })
	if s.UnderReplicated || (s.LayersCanFail < 0 && !lacksBucket) {
		problem := "some layers have too few replicas"
		if len(s.Zones) > 0 {
			problem += ", or have all of them in one zone"
		}
		problems = append(problems, problem)
	}

	problems = append(problems, s.linkProblems(Departure{})...)

	if s.Lagging {
		problems = append(problems, "this node lacks the latest changes, so it can't count the replicas; ask another node")
	}

	if s.ReplicasUnknown && !s.SettingsDecided {
		problems = append(problems, "each node still follows its own --replicas and --write-quorum; check that they agree")
	}

	return problems
}

// pushProblems says why pushes fail, if they do.
func (s Status) pushProblems() []string {
	leader, isStalled := s.stalledLeader()

	switch {
	case isStalled:
		return []string{"the leader " + leader.label() + " can't commit changes, so pushes fail"}
	case !s.Quorum:
		return []string{"no majority of the voters answers"}
	case s.CanFail < 0:
		return []string{"too few nodes can take part in a push"}
	}

	return nil
}

// stalledLeader returns the leader if its log doesn't advance.
func (s Status) stalledLeader() (NodeStatus, bool) {
	for _, n := range s.Nodes {
		if n.LogStalled {
			return n, true
		}
	}

	return NodeStatus{}, false
}

func (s Status) bucketProblems() []string {
	var problems []string
	for _, n := range s.Nodes {
		if n.Self && n.BucketPaused {
			problems = append(problems, "the bucket is paused; see `pier storage bucket show`")
		}
		if n.BucketFails {
			problems = append(problems, n.label()+" can't use the bucket; see `pier storage bucket show`")
		}
	}
	return problems
}

// linkProblems names the broken links among the members that remain after a departure.
func (s Status) linkProblems(d Departure) []string {
	var problems []string
	for _, from := range s.Nodes {
		for _, to := range s.Unreachable(from) {
			if !d.includes(from.Node) && !d.includes(to.Node) {
				problems = append(problems, from.label()+" can't reach "+to.label()+" at its cluster port")
			}
		}
	}

	return problems
}

// mayHaveBlobs reports whether any node that responded stores blobs, lacks blobs, or can't tell yet. It is also true if
// so many nodes are down that they could hold all replicas of a blob.
func (s Status) mayHaveBlobs() bool {
	if s.ReplicasUnknown || s.LayersCanFail < 0 || len(s.Census.Groups) > 0 {
		return true
	}

	return slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.Blobs > 0 || n.BlobsMissing > 0 })
}

// nodeProblems lists the most important problem of each node that has one. A problem of all nodes is listed once.
func (s Status) nodeProblems() []string {
	newest := s.NewestApplied()

	var problems []string
	affected := make(map[string]int)
	for _, n := range s.Nodes {
		problem := cmp.Or(n.fault(), n.lag(newest))
		if problem == "" && s.Quorum && n.Leaderless {
			problem = "has not found the leader, and refuses its clients"
		}
		if problem == "" && !s.Lagging && slices.Contains(s.Census.Unconfirmed, n.ID) {
			problem = "has not confirmed its replicas yet"
		}

		if problem != "" {
			problems = append(problems, n.label()+" "+problem)
			affected[problem]++
		}

		if len(s.Nodes) > 1 && affected[problem] == len(s.Nodes) {
			return []string{"every node " + problem}
		}
	}

	return problems
}

// fault says why the node isn't fully operational, or returns "" if it is. The result is a phrase to put after the
// node's name.
func (n NodeStatus) fault() string {
	switch {
	case !n.Answers:
		return "does not answer"
	case n.Stopping:
		return "is stopping"
	case n.StateDamaged:
		return "has a damaged state; " + model.DamagedStateRunbook
	case n.StateHalted:
		return "can't apply a log entry, and only serves pulls; " + model.HaltedStateRunbook
	case n.StateDisputed:
		return "has another state than a voter, and no majority agrees; " + model.DamagedStateRunbook
	case n.Full:
		return "has a full disk"
	case n.DiskFault != "":
		return "can't write to its disk"
	case n.ReadsFail:
		return "can't read some of its layers"
	case !n.Fit:
		return "is not ready to take part in the cluster yet"
	case n.Stuck && n.SlowDisk:
		return "has a slow disk"
	case n.Stuck && !n.LogStalled:
		return "does not keep up with the Raft log"
	}

	return ""
}

// lag says in what way the node has fallen further behind than is normal during pushes, or returns "" if it hasn't. The
// result is a phrase to put after the node's name. newest is the highest log index that any node has applied.
func (n NodeStatus) lag(newest uint64) string {
	switch {
	case n.SlowDisk:
		return "has a slow disk"
	case !HasLog(n.AppliedIndex, newest):
		return "is still catching up with the Raft log"
	case n.Away: // No blobs are placed on a node that is marked as away, so BlobsMissing wouldn't show this lag.
		return "is back, but has not been given its share of the layers yet"
	case n.BlobsMissing > 0 && n.MissingFor > model.UploadGrace:
		return "has yet to fetch " + english.Plural(int(n.BlobsMissing), "blob", "")
	}

	return ""
}
