package admin

import (
	"context"
	"net/http"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/history"
	"pier/fsm"
)

// historyTimeout is how long the Cluster page waits for the statistics of other nodes.
const historyTimeout = time.Second

// History collects the statistics that the nodes have recorded over the last 24 hours, for the Cluster page.
type History struct {
	node  access.Node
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

	var mu sync.Mutex
	var requests sync.WaitGroup
	for _, node := range nodes {
		if node.ID == h.node.ID || !h.node.Alive(node.ID) {
			continue
		}

		requests.Go(func() {
			var points []history.Point
			if err := getFromPeer(ctx, h.node, node.ID, "/history", &points); err != nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			pointsByNode[node.Name] = points
		})
	}
	requests.Wait()

	return history.Merge(time.Now(), pointsByNode)
}
