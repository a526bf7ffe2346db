package admin

import (
	"context"
	"net/http"
	"time"

	"pier/api/access/httpguard"
	"pier/api/history"
	"pier/fsm"
)

// historyTimeout is how long the Cluster page waits for the statistics of other nodes.
const historyTimeout = time.Second

// History collects the statistics that the nodes have recorded over the last 24 hours, for the Cluster page.
type History struct {
	node  httpguard.Node
	state *fsm.State
	own   *history.Recorder
}

func (h History) routes() []route {
	ownPoints := func(*http.Request) ([]history.Point, error) {
		return h.own.Points(), nil
	}
	return []route{peerRoute("/history", ownPoints)}
}

// Day returns the merged statistics of all nodes for the last 24 hours. Nodes that are down, or don't respond within a
// second, are left out.
func (h History) Day(ctx context.Context) history.Day {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()

	nodes, _ := h.state.Nodes() // If the state can't be read, the result covers only this node.
	pointsByNode := map[string][]history.Point{h.node.Name: h.own.Points()}

	responses, _ := getFromPeers[[]history.Point](ctx, h.node, nodes, "/history")
	for _, node := range nodes {
		if points, ok := responses[node.ID]; ok {
			pointsByNode[node.Name] = points
		}
	}

	return history.Merge(time.Now(), pointsByNode)
}
