package admin

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/audit"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
)

// These timeouts limit the wait for another node's audit log. The shorter one applies if the node appears to be down.
const (
	auditTimeout            = 5 * time.Second
	unreachableAuditTimeout = time.Second
)

// auditLog reads the audit logs of all nodes.
type auditLog struct {
	node   httpguard.Node
	state  *fsm.State
	own    *audit.Log
	memory *limits.Pool // the pool of Admin.ReadMemory
}

func (l auditLog) routes() []route {
	return []route{
		callRoute(client.ReadAudit, l.readAll),
		peerRoute("/audit", l.readOwn),
	}
}

// readOwn serves a page of this node's audit log to another node. It reserves no memory, because two nodes could then
// wait for each other. The reservation at the asking node limits these reads too.
func (l auditLog) readOwn(r *http.Request) (client.AuditPage, error) {
	data, err := readRequest(r, maxRequest)
	if err != nil {
		return client.AuditPage{}, err
	}

	var in client.AuditRequest
	if err := decode(data, &in); err != nil {
		return client.AuditPage{}, err
	}
	return l.read(in)
}

// read returns a page of this node's audit log.
func (l auditLog) read(in client.AuditRequest) (client.AuditPage, error) {
	resets, err := audit.ReadResets(l.state, in)
	if err != nil {
		return client.AuditPage{}, err
	}
	return l.own.Read(in, resets)
}

// readAll merges the audit logs of all nodes into one page. Nodes that don't respond are listed as unreachable.
func (l auditLog) readAll(ctx context.Context, s *httpguard.Session, in client.AuditRequest) (client.AuditPage, error) {
	in, err := limitToOwned(s, in.Normalized())
	if err != nil {
		return client.AuditPage{}, err
	}

	nodes, err := l.state.Nodes()
	if err != nil {
		return client.AuditPage{}, err
	}
	if in.After == client.AuditStart {
		in.After = audit.Start(nodes)
	}

	reserved, err := reserve(ctx, l.memory, s, audit.Memory(in, len(nodes)))
	if err != nil {
		return client.AuditPage{}, err
	}
	defer reserved.Release()

	own, err := l.read(in)
	if err != nil {
		return own, err
	}

	query, err := client.Query(in)
	if err != nil {
		return own, err
	}

	pages := make([]client.AuditPage, len(nodes), len(nodes)+1)
	peerrpc.Each(nodes, func(i int, node model.Node) {
		if node.ID == l.node.ID {
			return
		}

		if err := l.readPeer(ctx, node.ID, query, &pages[i]); err != nil {
			l.node.Logger.Warn("can't read a node's audit log", "peer", node.ID, "request", s.Request.ID, "err", err)
			pages[i] = client.AuditPage{Unreachable: []string{cmp.Or(node.Name, string(node.ID))}}
		}
	})

	// Catching up comes last, so that the state has the records and events for all lines that the nodes have returned.
	if err := s.Wait(ctx, propose.LatestOrStale); err != nil {
		return client.AuditPage{}, err
	}

	// The caller may have lost a namespace in the meantime.
	in, err = limitToOwned(s, in)
	if err != nil {
		return client.AuditPage{}, err
	}

	merged, err := audit.Merge(l.state, in, append(pages, own))
	merged.Stale = s.Stale != nil
	return merged, err
}

// limitToOwned restricts the request of a caller who isn't an administrator to the caller's namespaces.
func limitToOwned(s *httpguard.Session, in client.AuditRequest) (client.AuditRequest, error) {
	if s.IsAdmin() {
		return in, nil
	}

	in.Namespace = cmp.Or(in.Namespace, strings.Join(toStrings(s.Namespaces()), ","))
	namespaces, err := audit.ParseNamespaces(in.Namespace)
	if err != nil {
		return in, err
	}

	isForeign := func(namespace pattern.Namespace) bool { return !s.Owns(namespace) }
	if len(namespaces) == 0 || slices.ContainsFunc(namespaces, isForeign) {
		return in, apierr.New(403, apierr.Denied,
			"reading the audit log of %.255q needs the owner permission on it; name a namespace of your own", in.Namespace)
	}
	return in, nil
}

func (l auditLog) readPeer(ctx context.Context, id model.NodeID, query url.Values, page *client.AuditPage) error {
	timeout := auditTimeout
	if l.node.Health(id) >= peerstats.Silent {
		timeout = unreachableAuditTimeout
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return l.node.RPC().Call(ctx, id, "/audit?"+query.Encode(), nil, page)
}
