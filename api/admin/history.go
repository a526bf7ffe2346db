package admin

import (
	"context"
	"net/http"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/history"
	"pier/fsm"
	"pier/internal/model"
)

// historyTimeout is how long a page waits for the other nodes' points.
const historyTimeout = time.Second

// History collects what the nodes have recorded of the last day.
type History struct {
	node  access.Node
	state *fsm.State
	own   *history.Recorder
}

func (h History) routes() []route {
	return []route{peerRoute("/history", func(*http.Request) ([]history.Point, error) { return h.own.Points(), nil })}
}

// Day returns the last day of the nodes that answer.
func (h History) Day(ctx context.Context) history.Day {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	nodes, _ := h.state.Nodes() // then the day has only this node
	points := map[string][]history.Point{h.node.Name: h.own.Points()}
	var mu sync.Mutex
	var asked sync.WaitGroup
	ask := func(n model.Node) {
		var answer []history.Point
		if getFromPeer(ctx, h.node, n.ID, "/history", &answer) == nil {
			mu.Lock()
			defer mu.Unlock()
			points[n.Name] = answer
		}
	}
	for _, n := range nodes {
		if n.ID != h.node.ID && h.node.Alive(n.ID) {
			asked.Go(func() { ask(n) })
		}
	}
	asked.Wait()
	return history.Merge(time.Now(), points)
}
