package api

import (
	"context"
	"net"
	"net/http"
	"time"

	"pier/api/request"
	"pier/internal/late"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/wait"
)

// This file finds out whether the client of a change is still waiting for its response; see package late.
//
// Usually the kernel knows, because a client that gives up closes its connection. After a network cut, however, TCP may
// take minutes to repeat that news, and never repeats a reset. The node then needs the client's machine to respond,
// which acknowledges data for an open connection, and resets a closed one. HTTP/1.1 has no ping that all proxies
// understand. But every response begins with the same bytes, so the node sends one of those ahead.

const (
	// These are the first bytes of every HTTP/1 response, and of every record with data in TLS 1.2 and 1.3.
	plainResponseStart = "HTTP/1."
	tlsResponseStart   = "\x17\x03\x03"

	// A client's machine has pingTimeout to acknowledge a byte, which the node checks every pingInterval.
	pingTimeout  = 5 * time.Second
	pingInterval = 20 * time.Millisecond

	// acceptDelay allows for the time that a new connection has spent in the kernel's queue at the end of a pause.
	acceptDelay = time.Second
)

var errClientUnconfirmed error = &model.UnavailableError{
	Reason: "this node was out of contact, and can't confirm that the request is still wanted; try again",
}

// rawConnKey is the context key for the net.Conn of a request that has no *connection, as on the control socket.
type rawConnKey struct{}

// watchClient returns a request whose changes are proposed only while its client is waiting. It returns r itself for a
// read, and for a request from another node, whose check comes from package cluster.
func watchClient(info *request.Info, r *http.Request) *http.Request {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return r
	}

	client := waitingClient{request: r.Context(), info: info}
	began := time.Now()

	if conn, ok := r.Context().Value(connectionKey{}).(*connection); ok {
		client.socket = conn.Conn
		client.conn = conn
		began = conn.quietSince
	} else if client.socket, ok = r.Context().Value(rawConnKey{}).(net.Conn); !ok {
		return r
	}

	return r.WithContext(late.WithCheck(r.Context(), began, client.check))
}

// waitingClient is the client of one request.
type waitingClient struct {
	request context.Context // is canceled once net/http has noticed that the client has left
	info    *request.Info
	socket  net.Conn
	conn    *connection // nil if no network lies between the client and this node
}

// check implements late.Check.
func (c waitingClient) check(ctx context.Context, afterGap bool) error {
	if c.hasLeft() {
		return late.ErrAbandoned
	}

	if afterGap && c.conn != nil {
		return c.ping(ctx)
	}
	return nil
}

func (c waitingClient) hasLeft() bool { return c.request.Err() != nil || limits.PeerClosed(c.socket) }

// ping sends a byte of the response ahead, and waits for the client's machine to acknowledge it.
func (c waitingClient) ping(ctx context.Context) error {
	if c.info.Answered() {
		return errClientUnconfirmed
	}
	if err := c.conn.sendAhead(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()

	for wait.Sleep(ctx, pingInterval) == nil {
		// A reset also ends the wait for an acknowledgment, so the order of these two questions matters.
		isAcknowledged := !limits.AwaitsAcknowledgment(c.socket)
		if c.hasLeft() {
			return late.ErrAbandoned
		}
		if isAcknowledged {
			return nil
		}
	}

	return errClientUnconfirmed
}

// sendAhead sends the next byte of a response that hasn't begun. The connection's next Write leaves that byte out.
func (c *connection) sendAhead() error {
	start := plainResponseStart
	if c.bounded != nil {
		start = tlsResponseStart
	}

	sent := int(c.ahead.Load())
	if sent == len(start) {
		return errClientUnconfirmed
	}

	if _, err := c.Conn.Write([]byte{start[sent]}); err != nil {
		return late.ErrAbandoned
	}

	c.ahead.Add(1)
	return nil
}
