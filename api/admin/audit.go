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

// auditTimeout is how long to wait for another node's audit lines. If the node seems down, unreachableAuditTimeout
// applies.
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

func (l auditLog) readOwn(r *http.Request) (page client.AuditPage, err error) {
	data, err := readRequest(r)
	if err != nil {
		return page, err
	}
	var in client.AuditRequest
	if err := decode(data, &in); err != nil {
		return page, err
	}
	return l.own.Read(in)
}

// readAll returns the lines of all nodes that answer.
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
	var all sync.WaitGroup
	for i, n := range nodes {
		if n.ID == l.node.ID {
			continue
		}
		all.Go(func() {
			if err := l.readPeer(ctx, n.ID, query, &pages[i]); err != nil {
				l.node.Logger.Warn("can't read a node's audit log", "peer", n.ID, "request", s.Request.ID, "err", err)
				pages[i] = client.AuditPage{Unreachable: []string{cmp.Or(n.Name, string(n.ID))}}
			}
		})
	}
	all.Wait()
	return audit.Merge(in, append(pages, own))
}

func (l auditLog) readPeer(ctx context.Context, id model.NodeID, query url.Values, page *client.AuditPage) error {
	wait := auditTimeout
	if !l.node.Alive(id) {
		wait = unreachableAuditTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return getFromPeer(ctx, l.node, id, "/audit?"+query.Encode(), page)
}
