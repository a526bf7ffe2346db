package admin

import (
	"context"
	"net/http"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
)

// pullReportTimeout is how long a list waits for the pulls of the nodes. A slow node reports them later by itself.
const pullReportTimeout = time.Second

// Pulls brings the times of pulls in the state up to date. By themselves, nodes report pulls only every ten minutes.
type Pulls struct {
	node   access.Node
	state  *fsm.State
	report func(context.Context) error
}

func (p Pulls) routes() []route {
	return []route{peerRoute("/pulls", func(r *http.Request) (client.None, error) {
		return client.None{}, p.report(r.Context())
	})}
}

// Gather asks all running nodes to report their pulls. Wait for the latest state afterwards. It ignores failures, since
// a list with older times is better than none.
func (p Pulls) Gather(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pullReportTimeout)
	defer cancel()
	nodes, _ := p.state.Nodes()
	var all sync.WaitGroup
	for _, n := range nodes {
		if n.ID != p.node.ID && p.node.Alive(n.ID) {
			all.Go(func() { _ = getFromPeer(ctx, p.node, n.ID, "/pulls", &client.None{}) })
		}
	}
	_ = p.report(ctx)
	all.Wait()
}

// withPulls is like latest for a list that shows the times of pulls. Its first page waits for the pulls of all nodes.
func withPulls[Out any](p Pulls, handle handler[client.ListRequest, Out]) handler[client.ListRequest, Out] {
	return func(ctx context.Context, s *access.Session, in client.ListRequest) (Out, error) {
		if in.After == "" {
			p.Gather(ctx)
		}
		return latest(handle)(ctx, s, in)
	}
}
