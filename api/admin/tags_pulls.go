package admin

import (
	"context"
	"net/http"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/model"
	"pier/internal/peerstats"
)

// pullReportTimeout is how long a listing waits for the nodes to report their recent pulls. A node that is too slow
// includes them in its next periodic report.
const pullReportTimeout = time.Second

// Pulls updates the last-pulled times in the replicated state on demand. Otherwise, the nodes report most pulls only
// every ten minutes.
type Pulls struct {
	leases *images.Leases
}

func (p Pulls) routes() []route {
	return []route{peerRoute("/pulls", func(r *http.Request) (client.None, error) {
		return client.None{}, p.leases.ReportPulls(r.Context())
	})}
}

// Gather asks all running nodes to report their recent pulls, and gives them a second to do so. To see the result, the
// caller must then wait for the latest state. Failures are ignored, since outdated times are better than no listing.
func (p Pulls) Gather(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pullReportTimeout)
	defer cancel()

	_, _ = p.leases.GatherPulls(ctx)
}

// PullRequester returns the function for images.Config.RequestPulls. It fails at once for a node that seems to be down.
func PullRequester(self httpguard.Node) func(context.Context, model.NodeID) error {
	return func(ctx context.Context, id model.NodeID) error {
		if self.Health(id) == peerstats.Down {
			return model.ErrUnavailable
		}
		return self.RPC().Call(ctx, id, "/pulls", nil, nil)
	}
}

// withPulls wraps the handler of a listing that shows last-pulled times. It gathers the recent pulls of all nodes
// before the first page, and waits for the latest state before every page.
func withPulls[In interface{ IsFirstPage() bool }, Out any](p Pulls, handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (Out, error) {
		if in.IsFirstPage() {
			p.Gather(ctx)
		}
		return latest(handle)(ctx, s, in)
	}
}
