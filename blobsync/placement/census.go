package placement

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"pier/internal/model"
)

// Census describes where the replicas actually are, as a list of exceptions to a Layout. The zero value means that
// every node has confirmed all the replicas that the layout assigns to it.
type Census struct {
	// Unconfirmed lists the nodes that are reachable, but can't report yet which blobs they lack. The replicas that the
	// layout assigns to them are not counted.
	Unconfirmed []model.NodeID
	// Groups describe the blobs that are missing on at least one of their holders.
	Groups []Group
}

// Group stands for all blobs that have their confirmed replicas on the same nodes. Nodes send it to each other as JSON.
type Group struct {
	Nodes []model.NodeID `json:"nodes"`
	// Arriving is true if the blobs were uploaded so recently that missing replicas are still expected.
	Arriving bool `json:"arriving,omitempty"`
}

// Fingerprint identifies the placement: layouts with the same fingerprint give each blob the same holders, and have
// the same write quorum.
func (l *Layout) Fingerprint() string {
	hash := sha256.New()
	fmt.Fprintln(hash, l.Replicas(), l.Quorum())
	for _, n := range l.active {
		fmt.Fprintln(hash, n.ID, n.weight, n.Zone)
	}

	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// fewestReplicas returns a lower bound on the number of confirmed replicas that every blob has on reachable nodes.
func (l *Layout) fewestReplicas(health map[model.NodeID]Health, census Census) int {
	fewest := l.fewestHolders(func(id model.NodeID) bool {
		return health[id].Serves && !slices.Contains(census.Unconfirmed, id)
	})

	for _, group := range census.Groups {
		serving := 0
		for _, id := range group.Nodes {
			if health[id].Serves {
				serving++
			}
		}
		fewest = min(fewest, serving)
	}

	return fewest
}

// UnderReplicated reports whether blobs are less safe than the layout intends: a holder is down, a blob has too few
// replicas, or all of a blob's replicas are in one zone although they should span several. It ignores blobs that were
// uploaded a moment ago.
func (l *Layout) UnderReplicated(health map[model.NodeID]Health, census Census) bool {
	if slices.ContainsFunc(l.active, func(n *node) bool { return !health[n.ID].Serves }) {
		return true
	}

	wantedZones := min(2, l.Replicas(), len(l.byZone(l.active)))
	return slices.ContainsFunc(census.Groups, func(group Group) bool {
		replicas := filter(l.storing, func(n *node) bool { return slices.Contains(group.Nodes, n.ID) })
		isShort := len(replicas) < l.Replicas() || len(l.byZone(replicas)) < wantedZones
		return isShort && !group.Arriving
	})
}
