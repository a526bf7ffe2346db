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
	// Groups describe the blobs that are missing from at least one of the nodes that should hold them.
	Groups []Group
}

// Group represents all blobs whose confirmed replicas are on the same set of nodes. Nodes exchange groups as JSON.
type Group struct {
	Nodes []model.NodeID `json:"nodes"`
	// Arriving is true if the blobs were uploaded so recently that missing replicas are still expected.
	Arriving bool `json:"arriving,omitempty"`
}

// Fingerprint returns a hash of the placement. Layouts with the same fingerprint assign each blob to the same nodes,
// and have the same write quorum.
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
	for _, h := range health {
		if h.Serves && h.LacksBucket {
			return 0
		}
	}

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

// UnderReplicated reports whether blobs are less safe than the layout intends: an active storage node is down, a blob
// has too few replicas, or all of a blob's replicas are in one zone although they should span several. Blobs that have
// only just been uploaded are ignored.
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
