package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"pier/internal/model"
)

// A node that can't dial a member reaches it over a detour, of which there are two kinds:
//
//   - A tunnel leads through a third member, the helper. It bypasses a broken link.
//   - A spare connection is one that the member has opened in advance. It bypasses the member's blocked port.
//
// Either one only replaces the TCP connection, and the usual TLS handshake runs inside it. This file carries the
// detours, and route.go decides when to use them.

// detourKind says what a ProtoDetour connection is for. Nodes send these values to each other.
type detourKind byte

const (
	// openTunnel asks the receiver to join the connection to the cluster port of the target.
	openTunnel detourKind = 'T'
	// keepSpare offers the connection to the receiver, for its next dial to the sender.
	keepSpare detourKind = 'S'
	// closeAbandoned tells the receiver that the sender has given up its earlier connections.
	closeAbandoned detourKind = 'C'
)

// detourRequest is the first message on a ProtoDetour connection. It is encoded as one byte for the kind, one byte for
// the length of the target, and the target.
type detourRequest struct {
	kind   detourKind
	target model.NodeID // set only for openTunnel
}

func (r detourRequest) encode() []byte {
	return append([]byte{byte(r.kind), byte(len(r.target))}, r.target...)
}

func readDetourRequest(r io.Reader) (detourRequest, error) {
	var header struct{ Kind, Length byte }
	if err := binary.Read(r, binary.BigEndian, &header); err != nil {
		return detourRequest{}, err
	}

	target := make([]byte, header.Length)
	if _, err := io.ReadFull(r, target); err != nil {
		return detourRequest{}, err
	}

	return detourRequest{kind: detourKind(header.Kind), target: model.NodeID(target)}, nil
}

// dialOver connects to a member over the given path.
func (p *Port) dialOver(ctx context.Context, proto string, id model.NodeID, over path) (net.Conn, error) {
	address, err := p.cfg.MemberAddress(id)
	if err != nil {
		return nil, err
	}
	if over == direct {
		return p.Dial(ctx, proto, id, address)
	}

	var detour net.Conn
	if over == reverse {
		detour, err = p.takeSpare(ctx, id)
	} else {
		detour, err = p.request(ctx, over.via, direct, detourRequest{kind: openTunnel, target: id})
	}
	if err != nil {
		return nil, fmt.Errorf("take a detour to %s: %w", id, err)
	}

	conn, err := p.secure(ctx, detour, proto, id)
	if err != nil {
		// The error has the address of the helper, which would otherwise seem to be the member's.
		return nil, fmt.Errorf("take a detour to %s: %w", address, err)
	}

	return conn, nil
}

// request opens a ProtoDetour connection to a member over the given path, and sends its first message.
func (p *Port) request(ctx context.Context, id model.NodeID, over path, request detourRequest) (net.Conn, error) {
	conn, err := p.dialOver(ctx, ProtoDetour, id, over)
	if err != nil {
		return nil, err
	}

	if _, err := conn.Write(request.encode()); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	return conn, nil
}

// serveDetour handles an incoming ProtoDetour connection. After an error, the caller must close the connection.
func (p *Port) serveDetour(conn *trackedConn) error {
	if _, err := p.cfg.MemberAddress(conn.id); err != nil {
		return err
	}

	timeout := time.AfterFunc(handshakeTimeout, func() { _ = conn.Close() })
	request, err := readDetourRequest(conn)
	timeout.Stop()
	if err != nil {
		return err
	}

	switch request.kind {
	case openTunnel:
		return p.serveTunnel(conn, request.target)

	case keepSpare:
		p.routeTo(conn.id).putSpare(conn)
		return nil

	case closeAbandoned:
		p.closeConns(func(c *trackedConn) bool {
			return c.id == conn.id && !c.dialed && c.followsRoute() && c.opened.Before(conn.opened)
		})
		return conn.Close()

	default:
		return fmt.Errorf("unknown kind of detour %q", request.kind)
	}
}

// serveTunnel copies bytes between conn and a member's cluster port, until either side ends its connection. It never
// takes a detour itself, so a tunnel has one hop.
func (p *Port) serveTunnel(conn *trackedConn, target model.NodeID) error {
	// Record the target before checking it, so that a concurrent Drop can't miss this tunnel.
	p.mu.Lock()
	conn.tunnelTo = target
	p.mu.Unlock()

	onward, err := p.dialOnward(target)
	if err != nil {
		return err
	}

	end := func() {
		_ = conn.Close()
		_ = onward.Close()
	}
	stop := context.AfterFunc(p.running, end)
	defer stop()

	forward := func(to, from net.Conn) {
		defer end()
		_, _ = io.Copy(to, from) // The two ends notice a failure by themselves.
	}

	var directions sync.WaitGroup
	directions.Go(func() { forward(onward, conn) })
	directions.Go(func() { forward(conn, onward) })
	directions.Wait()

	return nil
}

// dialOnward opens a plain TCP connection to a member's cluster port. Without a handshake of its own, this node can't
// tell who responds, so it uses the address that it has last confirmed.
func (p *Port) dialOnward(target model.NodeID) (net.Conn, error) {
	address, err := p.cfg.MemberAddress(target)
	if err != nil {
		return nil, err
	}

	resolved, err := p.cfg.Resolver.Route(address)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(p.running, searchTimeout)
	defer cancel()

	return p.cfg.Network.Dial(ctx, resolved.String())
}

// OfferSpares keeps a spare connection open to a member, and opens the next one whenever the member uses it. The member
// must support ProtoDetour. OfferSpares returns the reason when a spare connection fails or ctx ends. The member keeps
// only the latest spare connection, so calls for the same member shouldn't overlap.
func (p *Port) OfferSpares(ctx context.Context, id model.NodeID) error {
	for {
		conn, err := p.request(ctx, id, direct, detourRequest{kind: keepSpare})
		if err != nil {
			return err
		}

		if err := p.acceptOver(ctx, conn); err != nil {
			return errors.Join(err, conn.Close())
		}
	}
}

// acceptOver waits until a member begins to use a spare connection, and then treats it like an incoming connection.
func (p *Port) acceptOver(ctx context.Context, conn net.Conn) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	spare := bufferedConn{Conn: conn, reader: bufio.NewReader(conn)}
	if _, err := spare.reader.Peek(1); err != nil {
		return err
	}

	permit, err := p.admitHandshake(spare)
	if err != nil {
		return err
	}

	p.handshake(spare, permit)
	return nil
}

// bufferedConn is a connection whose reads go through a buffer.
type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// takeSpare waits for a spare connection from a member.
func (p *Port) takeSpare(ctx context.Context, id model.NodeID) (net.Conn, error) {
	select {
	case spare := <-p.routeTo(id).spare:
		return spare, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// RenewSpares closes the unused spare connections, which their members then replace. A connection that began inside an
// old one would end when the cluster drops its old secret.
func (p *Port) RenewSpares() {
	for _, r := range p.routes.Range {
		r.(*route).closeSpare()
	}
}

// putSpare stores a spare connection in place of the previous one.
func (r *route) putSpare(conn net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.closeSpare()
	r.spare <- conn
}

func (r *route) closeSpare() {
	select {
	case spare := <-r.spare:
		_ = spare.Close()
	default:
	}
}
