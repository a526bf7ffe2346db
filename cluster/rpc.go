package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
)

const (
	maxResponseSize = 16 << 20
	headerTimeout   = 10 * time.Second
)

// sharedErrors are the errors that a caller on another node can recognize with errors.Is.
var sharedErrors = []error{
	nil, errNotLeader, errRemoved, ErrNotMember, ErrOutdatedDisk, ErrWouldLoseQuorum, ErrLastCopy, ErrCantLead,
	ErrNodeUnknown, rotation.ErrRotating, rotation.ErrNotReady, ErrTokenInvalid, ErrTokenExpired, ErrTokenUsed,
	ErrCopied, ErrWouldStopPushes, ErrBadSetting, ErrDeparting,
}

// remoteError is an error of another node.
type remoteError struct {
	Text string `json:"error"`
	Kind int    `json:"kind,omitempty"` // index in sharedErrors
}

func newRemoteError(err error) *remoteError {
	e := &remoteError{Text: err.Error()}
	for i, shared := range sharedErrors {
		if shared != nil && errors.Is(err, shared) {
			e.Kind = i
		}
	}
	return e
}

func (e *remoteError) Error() string { return e.Text }

// Is reports whether the other node's error was the target.
func (e *remoteError) Is(target error) bool {
	return e.Kind > 0 && e.Kind < len(sharedErrors) && target == sharedErrors[e.Kind]
}

// handle registers a call that other members make. fn gets the ID of the calling node. The input and the answer are
// JSON. The input is the query of the URL, since a request without a body takes one packet less.
func handle[In, Out any](
	mux *http.ServeMux, name string, fn func(ctx context.Context, from model.NodeID, in In) (Out, error),
) {
	mux.HandleFunc("POST /cluster/"+name, func(w http.ResponseWriter, r *http.Request) {
		var in In
		text, err := url.QueryUnescape(r.URL.RawQuery)
		if err == nil {
			err = json.Unmarshal([]byte(text), &in)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		out, err := fn(r.Context(), peerOf(r.Context()), in)
		if err != nil {
			writeError(w, http.StatusConflict, err)
			return
		}
		if _, empty := any(out).(struct{}); !empty { // an answer without a body takes one packet less
			_ = json.NewEncoder(w).Encode(out)
		}
	})
}

// handleLeading registers a call that only the leader answers, and only to members.
func handleLeading[In any](mux *http.ServeMux, n *node, name string, fn func(context.Context, In) error) {
	handle(mux, name, func(ctx context.Context, from model.NodeID, in In) (struct{}, error) {
		if err := n.checkLeading(from); err != nil {
			return struct{}{}, err
		}
		return struct{}{}, fn(ctx, in)
	})
}

// atLeader calls fn if this node leads. Otherwise it sends the call with this name to the leader.
func atLeader[In any](ctx context.Context, n *node, name string, in In, fn func(context.Context, In) error) error {
	if n.raft.Leading() {
		return fn(ctx, in)
	}
	leader, ok := n.raft.Leader()
	if !ok || leader == n.id {
		return fmt.Errorf("%w, and knows no leader", errNotLeader)
	}
	return n.peers.call(ctx, leader, name, in, nil)
}

func writeError(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(newRemoteError(err))
}

// peers calls other members over the cluster port.
type peers struct {
	port        *transport.Port
	dialTimeout time.Duration
	address     func(model.NodeID) (string, error)
	removed     func(by model.NodeID) // called when a member says that this node was removed
	dialFailed  func(to model.NodeID) // called when a connection to a member can't be opened
	bulk        *rotatingTransport    // blobs and relayed requests, which may fill a link
	control     *rotatingTransport    // the calls of this package, which must not wait behind them
}

// RoundTrip sends a request to a member. The URL's host is the member's ID. If req.Close is set, the request gets its
// own HTTP/1.1 connection. For a large answer, that takes less processor time than HTTP/2.
func (p *peers) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Close {
		return (&http.Transport{DialContext: p.dial, DisableKeepAlives: true}).RoundTrip(req)
	}
	return p.bulk.RoundTrip(req)
}

// call calls a member. It decodes the answer into out, unless that is nil.
func (p *peers) call(ctx context.Context, id model.NodeID, name string, in, out any) error {
	return callJSON(name, in, out, func(name string) ([]byte, error) { return p.send(ctx, id, name, nil) })
}

// send is like call, but takes and returns raw bytes.
func (p *peers) send(ctx context.Context, id model.NodeID, name string, body []byte) ([]byte, error) {
	answer, err := post(ctx, p.control, "http://"+string(id)+"/cluster/"+name, body)
	if errors.Is(err, errRemoved) {
		p.removed(id)
		err = fmt.Errorf("%w (says %s)", ErrNotMember, id)
	}
	return answer, err
}

// callAddress calls the node at an address. Before a node is a member, it doesn't know the IDs of others.
func (p *peers) callAddress(ctx context.Context, address, name string, in, out any) error {
	t := newHTTPTransport(func(ctx context.Context, _, _ string) (net.Conn, error) {
		return p.port.Dial(ctx, transport.ProtoPeer, "", address)
	})
	// CloseIdleConnections doesn't close the connection of a canceled call that is still ending. This timeout does.
	t.IdleConnTimeout = time.Second
	defer t.CloseIdleConnections()
	return callJSON(name, in, out, func(name string) ([]byte, error) {
		return post(ctx, t, "http://peer/cluster/"+name, nil)
	})
}

func callJSON(name string, in, out any, send func(name string) ([]byte, error)) error {
	input, err := json.Marshal(in)
	if err != nil {
		return err
	}
	answer, err := send(name + "?" + url.QueryEscape(string(input)))
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(answer, out)
}

func post(ctx context.Context, t http.RoundTripper, url string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := t.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return data, nil
	}
	refused := new(remoteError)
	if err := json.Unmarshal(data, refused); err != nil || refused.Text == "" {
		return nil, fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(data))
	}
	return nil, refused
}

// dial connects to the node whose ID is the host of address.
func (p *peers) dial(ctx context.Context, _, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	at, err := p.address(model.NodeID(host))
	if err != nil {
		return nil, err
	}
	// A handshake that began while the link was broken never gets an answer, even when the link works again. So end it
	// soon, and let the caller dial again.
	ctx, cancel := context.WithTimeout(ctx, p.dialTimeout)
	defer cancel()
	conn, err := p.port.Dial(ctx, transport.ProtoPeer, model.NodeID(host), at)
	if err != nil {
		p.dialFailed(model.NodeID(host))
	}
	return conn, err
}

// newHTTPTransport speaks HTTP/2 over connections that the port has encrypted.
func newHTTPTransport(dial func(ctx context.Context, network, address string) (net.Conn, error)) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Transport{
		Protocols: protocols, DialContext: dial, IdleConnTimeout: 30 * time.Second, MaxIdleConnsPerHost: 4,
		ExpectContinueTimeout: time.Minute, // a relayed request may wait for another request to the same upload
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: 3 * time.Second, PingTimeout: 3 * time.Second,
			MaxReceiveBufferPerStream: 4 << 20, MaxReceiveBufferPerConnection: 16 << 20,
			MaxReadFrameSize: 1 << 20, // frames of 16 KiB, the default, take a fifth more processor time
		},
	}
}

// rotatingTransport can replace its connections by new ones. Requests in progress finish on the old ones, which close
// when they have been idle.
type rotatingTransport struct {
	create  func() *http.Transport
	current atomic.Pointer[http.Transport]
}

func newRotatingTransport(create func() *http.Transport) *rotatingTransport {
	t := &rotatingTransport{create: create}
	t.current.Store(create())
	return t
}

// RoundTrip sends a request over a current connection.
func (t *rotatingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.current.Load().RoundTrip(req)
}

func (t *rotatingTransport) rotate() { t.current.Swap(t.create()).CloseIdleConnections() }

type peerKey struct{}

// peerOf returns the node that sent a request over the peer protocol.
func peerOf(ctx context.Context) model.NodeID {
	id, _ := ctx.Value(peerKey{}).(model.NodeID)
	return id
}

// plainListener hides the TLS of its connections. net/http accepts HTTP/2 over TLS only if ALPN has selected "h2", and
// here ALPN selects a protocol of the port.
type plainListener struct{ net.Listener }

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

// servePeers answers other nodes until ctx ends.
func (c *Cluster) servePeers(ctx context.Context, handler http.Handler) error {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true)
	server := &http.Server{
		Handler: c.refuseRemoved(handler), Protocols: protocols, ReadHeaderTimeout: headerTimeout,
		ErrorLog: slog.NewLogLogger(c.cfg.Logger.With("part", "peer").Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: 1000, MaxReceiveBufferPerStream: 4 << 20, MaxReceiveBufferPerConnection: 16 << 20,
			// A node that relays an upload allocates a buffer of this size, up to 512 KiB. The default is 1 MiB.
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
