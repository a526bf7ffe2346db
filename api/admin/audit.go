package admin

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"pier/api/access"
	"pier/api/audit"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

// These timeouts limit the wait for another node's audit log. The shorter one applies if the node appears to be down.
const (
	auditTimeout            = 5 * time.Second
	unreachableAuditTimeout = time.Second
)

// auditLog reads the audit logs of all nodes.
type auditLog struct {
	node  access.Node
	state *fsm.State
	own   *audit.Log
}

func (l auditLog) routes() []route {
	return []route{
		callRoute(client.ReadAudit, l.readAll),
		peerRoute("/audit", l.readOwn),
	}
}

// readOwn serves a page of this node's audit log to another node.
func (l auditLog) readOwn(r *http.Request) (client.AuditPage, error) {
	data, err := readRequest(r)
	if err != nil {
		return client.AuditPage{}, err
	}

	var in client.AuditRequest
	if err := decode(data, &in); err != nil {
		return client.AuditPage{}, err
	}
	return l.own.Read(in)
}

// readAll merges the audit logs of all nodes into one page. Nodes that don't respond are listed as unreachable.
func (l auditLog) readAll(ctx context.Context, s *access.Session, in client.AuditRequest) (client.AuditPage, error) {
	own, err := l.own.Read(in)
	if err != nil {
		return own, err
	}

	query, err := client.ReadAudit.Query(in)
	if err != nil {
		return own, err
	}

	nodes, err := l.state.Nodes()
	if err != nil {
		return own, err
	}

	pages := make([]client.AuditPage, len(nodes), len(nodes)+1)
	var requests sync.WaitGroup
	for i, node := range nodes {
		if node.ID == l.node.ID {
			continue
		}

		requests.Go(func() {
			if err := l.readPeer(ctx, node.ID, query, &pages[i]); err != nil {
				l.node.Logger.Warn("can't read a node's audit log", "peer", node.ID, "request", s.Request.ID, "err", err)
				pages[i] = client.AuditPage{Unreachable: []string{cmp.Or(node.Name, string(node.ID))}}
			}
		})
	}
	requests.Wait()

	return audit.Merge(in, append(pages, own))
}

func (l auditLog) readPeer(ctx context.Context, id model.NodeID, query url.Values, page *client.AuditPage) error {
	timeout := auditTimeout
	if !l.node.Alive(id) {
		timeout = unreachableAuditTimeout
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return getFromPeer(ctx, l.node, id, "/audit?"+query.Encode(), page)
}
