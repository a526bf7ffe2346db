package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"

	"pier/api/apierr"
	"pier/api/client"
	"pier/api/registry"
	"pier/api/request"
	"pier/cluster"
	"pier/internal/model"
)

// A node that can't catch up may have outdated permissions, so it forwards its clients' requests to the leader as they
// are, with their credentials. The leader serves them as if the clients had connected to it.

const (
	// forwardPrefix precedes the path of a forwarded request on the cluster port.
	forwardPrefix = "/forward"
	// headerConnection carries a forwardedConnection as JSON.
	headerConnection = "Pier-Connection"
)

// errForwardedToOpenNode keeps a node that admits strangers from answering for one that doesn't.
var errForwardedToOpenNode = &model.UnavailableError{
	Reason: "this node can't catch up, and the node that could answer for it doesn't require a login; use another node",
}

// forwardedConnection is what the node that forwards a request knows about the client's connection.
type forwardedConnection struct {
	RemoteAddr string
	TLS        bool `json:",omitempty"`
	// Certificates is the chain, in DER, for whose first key the client has signed the handshake.
	Certificates [][]byte `json:",omitempty"`
	MirrorPort   bool     `json:",omitempty"`
	// RequiresLogin is true if the forwarding node keeps strangers out, as far as it knows.
	RequiresLogin bool `json:",omitempty"`
}

// forwardedKey is the context key that marks a request which another node has forwarded to this one.
type forwardedKey struct{}

func isForwarded(r *http.Request) bool { return r.Context().Value(forwardedKey{}) != nil }

// mayForward reports whether a request can be forwarded to the target, which may be empty.
func (a *API) mayForward(r *http.Request, target model.NodeID) bool {
	if target == "" || isForwarded(r) || a.isOldNode(target) {
		return false
	}

	// These calls act on the node that serves them.
	return r.URL.Path != client.Prefix+client.LeaveCluster.Path && r.URL.Path != client.Prefix+client.JoinCluster.Path
}

// requiresLogin reports whether this node keeps out a stranger who sends r. Until the registry has a user, that depends
// on each node's own settings.
func (a *API) requiresLogin(r *http.Request) bool {
	snapshot, err := a.access.Snapshot()
	return err != nil || !a.access.AdmitsStranger(snapshot.Stored, r)
}

// isOldNode reports whether a member last started with a version that doesn't accept forwarded requests.
func (a *API) isOldNode(id model.NodeID) bool {
	nodes, _ := a.state.Nodes()
	return slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == id && n.Level < cluster.LeaseLevel })
}

// forwardRead implements request.Info.Forward, for a node that finds itself behind while it still holds its lease.
func (a *API) forwardRead(info *request.Info, r *http.Request, cause error) bool {
	target := cluster.RelayTarget(cause)
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !isRead || r.ContentLength != 0 || info.Answered() || !a.mayForward(r, target) {
		return false
	}

	return a.forward(info, r, target) == nil
}

// forward sends a request to another node, and copies the response to the client. If it returns an error, it has sent
// nothing to the client.
func (a *API) forward(info *request.Info, r *http.Request, target model.NodeID) error {
	if isRegistryPath(r.URL.Path) && strings.Contains(r.URL.Path, "/blobs/") {
		endTransfer, err := info.BeginTransfer(r.Context(), -1)
		if err != nil {
			return err
		}
		defer endTransfer()
	}

	var failure error
	proxy := httputil.ReverseProxy{
		Transport: a.cfg.Relay,
		Rewrite:   func(p *httputil.ProxyRequest) { a.rewriteForPeer(p, target, info.ID) },
		ModifyResponse: func(resp *http.Response) error {
			adoptResponse(info, r, resp)
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { failure = err },
		ErrorLog:     slog.NewLogLogger(a.cfg.Logger.Handler(), slog.LevelDebug),
	}
	proxy.ServeHTTP(info, r)

	if failure != nil {
		const reason = "this node can't catch up, and can't reach the node that could; try again, or use another node"
		return &model.UnavailableError{Reason: reason, Err: failure}
	}
	return nil
}

// rewriteForPeer addresses a client's request to another node.
func (a *API) rewriteForPeer(p *httputil.ProxyRequest, target model.NodeID, requestID string) {
	p.Out.URL.Scheme = "http"
	p.Out.URL.Host = string(target)
	p.Out.URL.Path = forwardPrefix + p.In.URL.Path
	p.Out.URL.RawPath = forwardPrefix + p.In.URL.EscapedPath()
	p.Out.URL.RawQuery = p.In.URL.RawQuery

	// The request gets a connection of its own, so that a slow client blocks no other.
	p.Out.Close = true

	// The other node decides by the client's address whether to believe these headers.
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values, ok := p.In.Header[name]; ok {
			p.Out.Header[name] = values
		}
	}

	conn := forwardedConnection{
		RemoteAddr: p.In.RemoteAddr,
		TLS:        p.In.TLS != nil,
		MirrorPort: registry.IsOnMirrorPort(p.In.Context()),

		RequiresLogin: a.requiresLogin(p.In),
	}
	if conn.TLS {
		for _, cert := range p.In.TLS.PeerCertificates {
			conn.Certificates = append(conn.Certificates, cert.Raw)
		}
	}

	encoded, _ := json.Marshal(conn) // The struct has only fields that can be encoded.
	p.Out.Header.Set(headerConnection, string(encoded))
	p.Out.Header.Set(request.HeaderID, requestID)
}

// adoptResponse prepares a request for passing on another node's response.
func adoptResponse(info *request.Info, r *http.Request, resp *http.Response) {
	// The other node has counted and audited the request, and its headers are complete.
	info.Route = request.RoutePeer
	info.Object = request.Object{}
	info.Attempt = request.Attempt{}
	maps.DeleteFunc(info.Header(), func(name string, _ []string) bool { return name != "Connection" })

	isDownload := isRegistryPath(r.URL.Path) && resp.StatusCode < http.StatusMultipleChoices
	if isDownload && !info.IsPushOrPull() {
		info.BeginPushOrPull()
	}

	// A stream would keep other requests waiting for minutes. The other node limits the number of streams.
	if resp.Header.Get("Content-Type") == "text/event-stream" {
		info.Leave()
	}
}

// serveForwarded returns the handler for the requests that other nodes forward to this one.
func (a *API) serveForwarded() http.Handler {
	public := http.StripPrefix(forwardPrefix, a.Handler())

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var conn forwardedConnection
		err := json.Unmarshal([]byte(r.Header.Get(headerConnection)), &conn)
		if err == nil {
			r, err = asFromClient(r, conn)
		}

		switch {
		case err != nil:
			apierr.New(http.StatusBadRequest, apierr.Invalid, "read the header %s: %v", headerConnection, err).Write(w)
		case conn.RequiresLogin && !a.requiresLogin(r):
			apierr.From(errForwardedToOpenNode).Write(w)
		default:
			public.ServeHTTP(w, r)
		}
	})
}

// asFromClient returns a forwarded request as it has arrived at the other node.
func asFromClient(r *http.Request, conn forwardedConnection) (*http.Request, error) {
	ctx := context.WithValue(r.Context(), forwardedKey{}, true)
	if conn.MirrorPort {
		ctx = registry.WithMirrorPort(ctx)
	}

	r = r.WithContext(ctx)
	r.RemoteAddr = conn.RemoteAddr
	r.TLS = nil
	if !conn.TLS {
		return r, nil
	}

	chain, err := x509.ParseCertificates(slices.Concat(conn.Certificates...))
	if err != nil {
		return nil, fmt.Errorf("read the client's certificates: %w", err)
	}

	r.TLS = &tls.ConnectionState{HandshakeComplete: true, PeerCertificates: chain}
	return r, nil
}
