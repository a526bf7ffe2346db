package api

import (
	"context"
	"errors"
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/api/request"
	"pier/cluster"
)

// leaseWaiter waits until this node may answer clients from its own state; see cluster.Cluster.AwaitLease.
type leaseWaiter interface {
	AwaitLease(ctx context.Context) error
}

// refuseFunc returns the error with which a part of the API refuses a request, or responds by itself and returns nil.
type refuseFunc func(w http.ResponseWriter, r *http.Request, err error) error

func refusePlainly(_ http.ResponseWriter, _ *http.Request, err error) error { return err }

// requireLease is middleware that lets a client's request begin only while this node holds a lease, which proves that
// it knows of every revocation. Without one, the request goes to a node with a newer state, or else to refuse. A
// request that has begun may finish, however long it takes.
func (a *API) requireLease(refuse refuseFunc, next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		info := request.Of(w)
		if info.Operator() || needsNoLease(r) {
			next.ServeHTTP(w, r)
			return nil
		}

		err := a.lease.AwaitLease(r.Context())
		target := cluster.RelayTarget(err)

		switch {
		case err == nil:
			info.Forward = a.forwardRead
		case a.mayForward(r, target):
			return a.forward(info, r, target)
		case a.isOldNode(target) && isPushOrPull(r) && !isForwarded(r):
			// A node of version 1.0.0-rc.1 takes only the pulls that this node has authorized, and authorizes them again.
			info.Behind = err
		default:
			// A balancer that chooses a node for each connection can move only the clients that connect again.
			w.Header().Set("Connection", "close")
			return refuse(w, r, err)
		}

		next.ServeHTTP(w, r)
		return nil
	})
}

// needsNoLease reports whether a request is for the status, which must explain why this node refuses everything else,
// or for something that the status needs. The token for the status is no use elsewhere, because each request with a
// token is authorized again.
func needsNoLease(r *http.Request) bool {
	switch r.URL.Path {
	case client.Prefix + client.GetStatus.Path, client.Prefix + client.GetCA.Path, client.Prefix + client.PathOpenAPI:
		return true
	case httpguard.TokenPath:
		return r.Method == http.MethodPost && r.URL.RawQuery == client.StatusTokenQuery
	}
	return false
}

// checkServes returns nil if this node answers clients, by itself or through another node. It doesn't block.
func (a *API) checkServes() error {
	if err := a.cfg.CheckLease(); !errors.Is(err, cluster.ErrBehind) {
		return err
	}
	return nil
}
