package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"pier/cluster/health"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

const (
	maxResponseSize = 16 << 20
	headerTimeout   = 10 * time.Second

	// idleConnTimeout is how long an unused HTTP/2 connection to a peer stays open.
	idleConnTimeout = 30 * time.Second
)

// sharedErrors lists the errors that errors.Is can still match after an RPC has carried them to another node. Nodes
// identify an error by its index in this list, so new errors must be added at the end.
var sharedErrors = []error{
	nil,
	errNotLeader,
	errRemoved,
	ErrNotMember,
	ErrOutdatedDisk,
	health.ErrWouldLoseQuorum,
	health.ErrLastReplica,
	ErrCantLead,
	ErrNodeUnknown,
	rotation.ErrRotating,
	rotation.ErrNotReady,
	ErrTokenInvalid,
	ErrTokenExpired,
	ErrTokenUsed,
	ErrCopied,
	health.ErrWouldStopPushes,
	ErrBadSetting,
	ErrDeparting,
	errStateDamaged,
	late.ErrAbandoned,
	errOutOfContact,
}

// remoteError is the form in which an error is sent from one node to another.
type remoteError struct {
	Text string `json:"error"`
	Kind int    `json:"kind,omitempty"` // the error's index in sharedErrors, or 0 if it isn't listed
}

func newRemoteError(err error) *remoteError {
	remote := &remoteError{Text: err.Error()}
	for i, shared := range sharedErrors {
		if shared != nil && errors.Is(err, shared) {
			remote.Kind = i
		}
	}

	return remote
}

func (e *remoteError) Error() string { return e.Text }

// Is reports whether the original error on the other node matched target.
func (e *remoteError) Is(target error) bool {
	return e.Kind > 0 && e.Kind < len(sharedErrors) && target == sharedErrors[e.Kind]
}

// handle registers fn as the handler of the RPC with the given name. fn receives the ID of the calling node.
//
// Requests and responses are encoded as JSON. A message without a body takes one fewer packet, so the request travels
// in the URL's query string, and an empty response isn't encoded at all.
func handle[In, Out any](
	mux *http.ServeMux, name string, fn func(ctx context.Context, from model.NodeID, request In) (Out, error),
) {
	mux.HandleFunc("POST /cluster/"+name, func(w http.ResponseWriter, r *http.Request) {
		query, err := url.QueryUnescape(r.URL.RawQuery)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		var request In
		if err := json.Unmarshal([]byte(query), &request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		response, err := fn(r.Context(), peerOf(r.Context()), request)
		if err != nil {
			writeError(w, http.StatusConflict, err)
			return
		}

		if _, empty := any(response).(struct{}); !empty {
			_ = json.NewEncoder(w).Encode(response)
		}
	})
}

// handleLeading registers an RPC that is rejected unless this node is the leader and the caller is a member.
func handleLeading[In any](mux *http.ServeMux, n *node, name string, fn func(context.Context, In) error) {
	handle(mux, name, func(ctx context.Context, from model.NodeID, request In) (struct{}, error) {
		if err := n.checkLeading(from); err != nil {
			return struct{}{}, err
		}

		return struct{}{}, fn(ctx, request)
	})
}

// atLeader runs a request on the leader. It calls fn directly if this node is the leader, and sends the RPC with the
// given name to the leader otherwise.
func atLeader[In any](ctx context.Context, n *node, name string, request In, fn func(context.Context, In) error) error {
	if n.raft.Leading() {
		return fn(ctx, request)
	}

	leader, ok := n.raft.Leader()
	if !ok || leader == n.id {
		return fmt.Errorf("%w, and doesn't know which node is", errNotLeader)
	}

	return n.peers.call(ctx, leader, name, request, nil)
}

func writeError(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(newRemoteError(err))
}

// peers is the client for requests to other members over the cluster port.
type peers struct {
	port        *transport.Port
	dialTimeout time.Duration
	address     func(model.NodeID) (string, error)
	removed     func(by model.NodeID) // called when a member responds that this node was removed
	busy        func()                // called for each request about blobs or on behalf of a client
	tickets     tickets

	// bulk carries blobs and relayed requests, which can saturate a link. control carries this package's RPCs on separate
	// connections, so that they don't queue behind that traffic.
	bulk    *rotatingTransport
	control *rotatingTransport
	// dedicated gives each request a connection of its own; see RoundTrip.
	dedicated *rotatingTransport
}

// RoundTrip sends a request to the member whose ID is the host of the URL. If req.Close is set, the request gets a
// dedicated HTTP/1.1 connection, which needs less CPU time than HTTP/2 for a large response. Afterwards the connection
// stays open for the next such request, because a new one takes several round trips to reach its full speed.
//
// A request that stalls fails if the member's disk hangs; see sendUnlessHung.
func (p *peers) RoundTrip(req *http.Request) (*http.Response, error) {
	p.busy()

	if req.Close {
		req = req.Clone(req.Context())
		req.Close = false
		return p.sendUnlessHung(p.dedicated, req)
	}

	return p.sendUnlessHung(p.bulk, req)
}

// reconnect makes all later requests use new connections. Requests in flight finish on their old ones.
func (p *peers) reconnect() {
	p.bulk.rotate()
	p.control.rotate()
	p.dedicated.rotate()
}

// newDedicatedTransport returns the HTTP/1.1 transport for dedicated connections. It keeps enough of them for the
// layers that a client pushes at once.
func (p *peers) newDedicatedTransport() *http.Transport {
	return &http.Transport{DialContext: p.dial, MaxIdleConnsPerHost: 8, IdleConnTimeout: 5 * time.Minute}
}

// call sends an RPC to a member and decodes the result into response. A nil response discards the result.
func (p *peers) call(ctx context.Context, id model.NodeID, name string, request, response any) error {
	path, err := rpcPath(name, request)
	if err != nil {
		return err
	}

	return p.send(ctx, id, path, nil, response)
}

// send posts raw bytes to a path under /cluster/ on a member, and fills in response as peerrpc.Client.Call does. It
// returns ErrNotMember if the member responds that this node was removed.
func (p *peers) send(ctx context.Context, id model.NodeID, path string, body []byte, response any) error {
	err := restoreError(rpcClient(p.control).Call(ctx, id, path, body, response))
	if errors.Is(err, errRemoved) {
		p.removed(id)
		return fmt.Errorf("%w (reported by node %s)", ErrNotMember, id)
	}

	return err
}

// callAddress sends an RPC to whichever node listens at address. A node needs this before it has joined, when it
// doesn't know the IDs of the other nodes yet.
func (p *peers) callAddress(ctx context.Context, address, name string, request, response any) error {
	return p.callAt(ctx, "", address, name, request, response)
}

// callAt is like callAddress, but fails unless the node at that address has the given ID. An empty ID matches any node.
func (p *peers) callAt(ctx context.Context, id model.NodeID, address, name string, request, response any) error {
	path, err := rpcPath(name, request)
	if err != nil {
		return err
	}

	client := newAddressTransport(p.port, id, address)
	defer client.CloseIdleConnections()

	return restoreError(rpcClient(client).Call(ctx, "peer", path, nil, response))
}

// newAddressTransport returns an HTTP transport that sends all requests to the node with the given ID at address.
// An empty ID matches any node.
func newAddressTransport(port *transport.Port, id model.NodeID, address string) *http.Transport {
	client := newHTTPTransport(func(ctx context.Context, _, _ string) (net.Conn, error) {
		return port.Dial(ctx, transport.ProtoPeer, id, address)
	})

	// CloseIdleConnections misses the connection of a canceled request that is still being torn down. The short idle
	// timeout closes that connection later.
	client.IdleConnTimeout = time.Second
	return client
}

// rpcClient returns the client for this package's RPCs over the given connections.
func rpcClient(connections http.RoundTripper) peerrpc.Client {
	return peerrpc.Client{Transport: connections, Prefix: "/cluster/", Limit: maxResponseSize}
}

// rpcPath encodes an RPC as a path with a query string; see handle.
func rpcPath(name string, request any) (string, error) {
	query, err := json.Marshal(request)
	return name + "?" + url.QueryEscape(string(query)), err
}

// restoreError returns the *remoteError that an RPC's handler has sent, or err itself if it carries none.
func restoreError(err error) error {
	refusal, ok := errors.AsType[*peerrpc.StatusError](err)
	if !ok {
		return err
	}

	remote := new(remoteError)
	if json.Unmarshal(refusal.Body, remote) != nil || remote.Text == "" {
		return err
	}

	return remote
}

// dial connects to the member whose ID is the host part of hostPort.
func (p *peers) dial(ctx context.Context, _, hostPort string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}

	id := model.NodeID(host)
	address, err := p.address(id)
	if err != nil {
		return nil, err
	}

	// A handshake that started while the link was down never completes, even after the link recovers. A short timeout
	// lets the caller dial again soon.
	ctx, cancel := context.WithTimeout(ctx, p.dialTimeout)
	defer cancel()

	return p.port.DialMember(ctx, transport.ProtoPeer, id, address)
}

// newHTTPTransport returns an HTTP/2 transport that uses dial. The transport adds no TLS of its own, because the
// connections of the cluster port are already encrypted.
func newHTTPTransport(dial func(ctx context.Context, network, address string) (net.Conn, error)) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)

	return &http.Transport{
		Protocols:           protocols,
		DialContext:         dial,
		IdleConnTimeout:     idleConnTimeout,
		MaxIdleConnsPerHost: 4,
		// A relayed request may have to wait for an earlier request to the same upload.
		ExpectContinueTimeout: time.Minute,
		HTTP2: &http.HTTP2Config{
			SendPingTimeout:               3 * time.Second,
			PingTimeout:                   3 * time.Second,
			MaxReceiveBufferPerStream:     4 << 20,
			MaxReceiveBufferPerConnection: 16 << 20,
			// The default frame size of 16 KiB costs 20% more CPU time.
			MaxReadFrameSize: 1 << 20,
		},
	}
}

// rotatingTransport is an HTTP transport that can switch to new connections after a secret or a route has changed.
// Requests in flight finish on the old connections, which are closed once they are idle.
type rotatingTransport struct {
	create  func() *http.Transport
	tickets *tickets
	current atomic.Pointer[http.Transport]
}

func newRotatingTransport(create func() *http.Transport, issuer *tickets) *rotatingTransport {
	t := &rotatingTransport{create: create, tickets: issuer}
	t.current.Store(create())
	return t
}

// RoundTrip sends a request over the current set of connections, with a ticket if it needs one.
func (t *rotatingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.tickets.send(t.current.Load(), req)
}

// rotate makes all later requests use new connections.
func (t *rotatingTransport) rotate() {
	old := t.current.Swap(t.create())
	old.CloseIdleConnections()
}

// peerKey is the context key for the ID of the node that sent a request.
type peerKey struct{}

// peerOf returns the ID of the node that sent the request to which ctx belongs.
func peerOf(ctx context.Context) model.NodeID {
	id, _ := ctx.Value(peerKey{}).(model.NodeID)
	return id
}

// plainListener makes TLS connections look unencrypted to net/http. That package serves HTTP/2 over TLS only if ALPN
// negotiated "h2", but the cluster port uses ALPN to select its own protocols.
type plainListener struct{ net.Listener }

// plainConn is a connection accepted by a plainListener, along with the node ID from the peer's certificate.
type plainConn struct {
	net.Conn
	peer model.NodeID
}

func (l plainListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	id, _ := transport.PeerID(conn)
	return plainConn{Conn: conn, peer: id}, nil
}

// servePeers serves HTTP requests from other nodes until ctx is canceled.
func (c *Cluster) servePeers(ctx context.Context, handler http.Handler) error {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true)

	server := &http.Server{
		Handler:           c.refuseRemoved(handler),
		Protocols:         protocols,
		ReadHeaderTimeout: headerTimeout,
		ErrorLog:          slog.NewLogLogger(c.cfg.Logger.With("part", "peer").Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{
			// A request that a dead node was relaying must soon release its upload, because the client repeats it. The
			// client's own pings come earlier, so an idle connection carries no additional ones.
			SendPingTimeout: 4 * time.Second,
			PingTimeout:     3 * time.Second,

			MaxConcurrentStreams:          1000,
			MaxReceiveBufferPerStream:     4 << 20,
			MaxReceiveBufferPerConnection: 16 << 20,
			// A node that relays an upload allocates a buffer of one frame, up to 512 KiB. Frames are therefore kept well
			// below the default of 1 MiB.
			MaxReadFrameSize: 128 << 10,
		},
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, peerKey{}, conn.(plainConn).peer)
		},
	}

	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()

	err := server.Serve(plainListener{c.port.Listener(transport.ProtoPeer)})
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}

	return err
}
