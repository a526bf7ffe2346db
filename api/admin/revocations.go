package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/cluster"
	"pier/internal/model"
)

// revocations makes a call that has taken access away wait until the change holds on every node.
type revocations struct{ cluster Cluster }

func (rs revocations) routes() []route {
	await := func(ctx context.Context, s *httpguard.Session, _ client.None) (client.None, error) {
		return client.None{}, rs.await(ctx, s.Request)
	}
	return []route{callRoute(client.AwaitRevocations, await)}
}

// finish ends a call of the admin API that has taken access away, and may then have failed. A client with more changes
// to make can ask to wait once, after the last one.
func (rs revocations) finish(r *http.Request, s *httpguard.Session, failure error) error {
	header := s.Request.Header()

	// A caller who has just revoked their own credentials couldn't come back to wait.
	isDeferred := r.Header.Get(model.HeaderRevocation) == model.RevocationPending
	if isDeferred && s.Who().Permissions.Recheck() == nil {
		header.Set(model.HeaderRevocation, model.RevocationPending)
		return failure
	}

	header.Set(model.HeaderRevocation, model.RevocationHolds)
	return cmp.Or(failure, rs.await(r.Context(), s.Request))
}

// findsNothing reports whether a removal may have failed because an earlier one has succeeded.
func findsNothing(failure error) bool {
	if failure == nil {
		return false
	}

	status := apierr.From(failure).Status
	return status == http.StatusNotFound || status == http.StatusConflict
}

// await waits until all acknowledged changes hold on every node, and tells the user about the nodes that may be
// exceptions. It fails only if ctx is canceled.
func (rs revocations) await(ctx context.Context, info *request.Info) error {
	warnings, err := rs.cluster.AwaitRevocations(ctx)
	info.Advise(warnings, "`pier cluster status`")
	return err
}

// LogOutFromPage ends the session of a visitor of the web UI, and returns once that holds on every node. It returns the
// errors of httpguard.Control.LogOutBrowser.
func (a *Admin) LogOutFromPage(w http.ResponseWriter, r *http.Request) error {
	hadSession, err := a.access.LogOutBrowser(w, r)
	if err != nil || !hadSession {
		return err
	}

	info := request.Of(w)
	info.Object.Action = client.Prefix + client.LogOut.Path
	return a.revocations.await(r.Context(), info)
}

// AwaitRevocations waits until all acknowledged changes hold on every node, and returns a warning about each node that
// may be an exception. It fails only if ctx is canceled.
func (c RaftCluster) AwaitRevocations(ctx context.Context) ([]string, error) {
	unconfirmed, err := c.Cluster.AwaitRevocations(ctx)
	if errors.Is(err, cluster.ErrUnconfirmed) {
		names := convertAll(unconfirmed, func(n cluster.Unconfirmed) string { return n.Name })
		return []string{"no majority of the nodes has confirmed the change, so it may not hold yet on " +
			strings.Join(names, ", ") + "; see `pier cluster status`"}, nil
	}

	return convertAll(unconfirmed, func(n cluster.Unconfirmed) string {
		if exemption := exemptionOf(n); exemption != "" {
			return "the change doesn't hold on " + n.Name + " until it has caught up, because " + exemption
		}
		return n.Name + " hasn't confirmed the change; it serves nothing without it, " +
			"unless someone has run `pier cluster serve-stale` there"
	}), err
}

// exemptionOf says why a node answers clients without a lease, or returns "" if it isn't known to.
func exemptionOf(n cluster.Unconfirmed) string {
	switch {
	case n.IgnoresLeases:
		return "it runs an earlier version of Pier"
	case n.ServesStale:
		return "it has the setting serve-stale"
	default:
		return ""
	}
}
