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

const idSeparator = "@" // between a node's ID and its address

// addresses returns a member's current address with its ID, so that a connection fails if another node is there.
type addresses struct{ r *Raft }

func (a addresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	<-a.r.started
	address, err := a.r.cfg.Address(model.NodeID(id))
	if err != nil {
		return "", err
	}
	return raft.ServerAddress(string(id) + idSeparator + address), nil
}

// stream carries Raft's connections over the cluster port.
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
	return memberConn{&progressConn{Conn: conn}, s.raft, from}, nil
}

// Dial refuses an address without an ID. Raft uses such an address from its configuration when ServerAddr fails.
// Another node may answer there, and its answers would count as the member's.
func (s *stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	id, hostPort, found := strings.Cut(string(address), idSeparator)
	if !found || id == "" {
		return nil, fmt.Errorf("no address is known for the server that was at %s", address)
	}
	conn, err := s.raft.port.Dial(ctx, transport.ProtoRaft, model.NodeID(id), hostPort)
	if err != nil {
		return nil, err
	}
	return &progressConn{Conn: conn}, nil
}

// writeChunk is small enough for a slow link to move it before the deadline.
const writeChunk = 64 << 10

// progressConn turns the deadline for a whole call into a limit for the time without progress. A batch of large
// commands may take minutes over a slow link, and would never arrive if each try ended after the same few seconds.
type progressConn struct {
	net.Conn
	timeout atomic.Int64 // nanoseconds without progress; 0 is no limit
}

func (c *progressConn) SetDeadline(t time.Time) error {
	if t.IsZero() {
		c.timeout.Store(0)
		return c.Conn.SetDeadline(t)
	}
	c.timeout.Store(int64(time.Until(t)))
	return c.Conn.SetDeadline(t)
}

func (c *progressConn) SetWriteDeadline(t time.Time) error { return c.SetDeadline(t) }

// Write extends both deadlines after each chunk: the answer can't come before the request is complete.
func (c *progressConn) Write(p []byte) (int, error) {
	written := 0
	for written < len(p) {
		n, err := c.Conn.Write(p[written:min(len(p), written+writeChunk)])
		written += n
		if err != nil {
			return written, err
		}
		if timeout := c.timeout.Load(); timeout > 0 {
			if err := c.Conn.SetDeadline(time.Now().Add(time.Duration(timeout))); err != nil {
				return written, err
			}
		}
	}
	return written, nil
}
