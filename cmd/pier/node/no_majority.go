package node

import (
	"net/http"
	"time"

	"pier/api/apierr"
	"pier/cluster"
)

// outage is how long a node may be without a leader before it refuses pushes. Until then pushes wait, since most
// outages are shorter.
const outage = 10 * time.Second

// checkMajority refuses a push while the node can't reach a majority. The status is 408: Docker and Podman show an
// error's text only for a 4xx, and all clients that repeat a request after a 503 also do so after a 408.
func (p *parts) checkMajority() error {
	if p.cluster.Leaderless() < outage {
		return nil
	}
	return &apierr.Error{
		Status: http.StatusRequestTimeout, Code: apierr.Unavailable, Message: cantWrite(cluster.ErrNoQuorum).Error(),
		RetryAfter: 5 * time.Second,
	}
}
