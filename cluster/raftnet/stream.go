package raftnet

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
	"pier/internal/model"
)

// idSeparator separates the two parts of a Raft address of the form "ID@host:port".
const idSeparator = "@"

// addresses implements raft.ServerAddressProvider. It returns addresses of the form "ID@host:port", so that stream.Dial
// can verify that it has reached the right node.
type addresses struct{ r *Raft }

func (a addresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	<-a.r.started

	address, err := a.r.cfg.Address(model.NodeID(id))
	if err != nil {
		return "", err
	}

	return raft.ServerAddress(string(id) + idSeparator + address), nil
}

// stream implements raft.StreamLayer on top of the cluster port.
type stream struct {
	net.Listener
	raft *Raft
}

func (s *stream) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}

	from, _ := transport.PeerID(conn)
	return memberConn{progressConn: &progressConn{Conn: conn}, raft: s.raft, from: from}, nil
}

// Dial connects to an address of the form "ID@host:port". It rejects an address without an ID. Raft falls back to such
// an address, from its configuration, when ServerAddr fails. A different node may be listening there by now, and Raft
// would mistake that node's responses for the member's.
func (s *stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, hostPort, found := strings.Cut(string(address), idSeparator)
	if !found || id == "" {
		return nil, fmt.Errorf("no address is known for the server that was at %s", address)
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	conn, err := s.raft.port.DialMember(ctx, transport.ProtoRaft, model.NodeID(id), hostPort)
	if err != nil {
		return nil, err
	}

	return &progressConn{Conn: conn}, nil
}

// writeChunk is the number of bytes after which progressConn extends its deadline. It is small enough for a slow link
// to transfer within one timeout.
const writeChunk = 64 << 10

// progressConn turns Raft's deadline for an entire RPC into an idle timeout. A batch of large commands can take minutes
// on a slow link, and would never arrive if every attempt were cut off after a few seconds.
type progressConn struct {
	net.Conn
	timeout atomic.Int64 // the idle timeout in nanoseconds, or 0 for no timeout
}

func (c *progressConn) SetDeadline(deadline time.Time) error {
	var timeout time.Duration
	if !deadline.IsZero() {
		timeout = time.Until(deadline)
	}

	c.timeout.Store(int64(timeout))
	return c.Conn.SetDeadline(deadline)
}

func (c *progressConn) SetWriteDeadline(deadline time.Time) error { return c.SetDeadline(deadline) }

// Write writes p in chunks, and extends the deadline after each one. It extends the read deadline too, because the
// response can't arrive before the whole request has been sent.
func (c *progressConn) Write(p []byte) (int, error) {
	written := 0
	for written < len(p) {
		chunkEnd := min(len(p), written+writeChunk)
		n, err := c.Conn.Write(p[written:chunkEnd])
		written += n
		if err != nil {
			return written, err
		}

		if timeout := time.Duration(c.timeout.Load()); timeout > 0 {
			if err := c.Conn.SetDeadline(time.Now().Add(timeout)); err != nil {
				return written, err
			}
		}
	}

	return written, nil
}
