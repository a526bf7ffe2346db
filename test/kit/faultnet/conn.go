package faultnet

import (
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

const (
	// bufferSize is how many unread bytes a connection takes in each direction.
	bufferSize = 256 << 10
	// heldSize replaces bufferSize on a link that is slow or frozen, so that writers don't wait for the clock.
	heldSize = 64 << 20
)

// segment is the data of one write.
type segment struct {
	data    []byte
	arrives time.Time
}

// stream is one direction of a connection.
type stream struct {
	link     link
	segments []segment
	unread   int // bytes in segments
	capacity int
	changed  signal

	readDeadline, writeDeadline time.Time

	ends      time.Time // when the reader learns that the writer has closed; zero while it is open
	abandoned time.Time // when the writer learns that the reader has closed; zero while it is open
	broken    bool      // by a reset
}

// reset loses the data that hasn't arrived.
func (s *stream) reset() {
	for len(s.segments) > 0 && !passed(s.segments[len(s.segments)-1].arrives) {
		s.unread -= len(s.segments[len(s.segments)-1].data)
		s.segments = s.segments[:len(s.segments)-1]
	}
	s.broken = true
	s.changed.notify()
}

// take moves the data that has arrived to p. With early set, it also moves data that is on its way.
func (s *stream) take(p []byte, early bool) (n int) {
	for n < len(p) && len(s.segments) > 0 && (early || passed(s.segments[0].arrives)) {
		first := &s.segments[0]
		copied := copy(p[n:], first.data)
		if n += copied; copied < len(first.data) {
			first.data = first.data[copied:]
		} else {
			*first, s.segments = segment{}, s.segments[1:]
		}
	}
	if s.unread -= n; n > 0 {
		s.changed.notify()
	}
	return n
}

// put appends a copy of p. It arrives after the latency, and delay after the data before it.
func (s *stream) put(p []byte, latency, delay time.Duration) {
	if !s.abandoned.IsZero() { // the data would stay on the heap, and tests measure that
		s.unread += len(p)
		return
	}
	arrives := time.Now().Add(latency)
	if len(s.segments) > 0 && s.segments[len(s.segments)-1].arrives.After(arrives) {
		arrives = s.segments[len(s.segments)-1].arrives
	}
	s.segments = append(s.segments, segment{slices.Clone(p), arrives.Add(delay)})
	s.unread += len(p)
	s.changed.notify()
}

// Conn is one end of a connection. Its methods behave like those of *net.TCPConn.
type Conn struct {
	net           *Net
	local, remote net.Addr
	in, out       *stream
	dialer        *Conn // the end that has dialed
	closed        bool
	resets        bool // Close resets the connection
}

// connect returns the two ends of a new connection.
func (n *Net) connect(l link, from, to net.Addr) (dialer, accepted *Conn) {
	there, back := &stream{link: l, capacity: bufferSize}, &stream{link: l.back(), capacity: bufferSize}
	dialer = &Conn{net: n, local: from, remote: to, in: back, out: there}
	dialer.dialer = dialer
	n.conns[dialer] = struct{}{}
	return dialer, &Conn{net: n, local: to, remote: from, in: there, out: back, dialer: dialer}
}

// Read returns the data that has arrived. After a reset the error is syscall.ECONNRESET.
func (c *Conn) Read(p []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for s := c.in; ; {
		var next time.Time
		switch {
		case c.closed:
			return 0, c.failure("read", net.ErrClosed)
		case passed(s.readDeadline):
			return 0, c.failure("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case c.net.faults.isFrozen(s.link):
		case len(s.segments) > 0:
			// A full buffer has no latency: its writer must not wait for the clock.
			if n := s.take(p, s.unread >= c.net.capacity(s)); n > 0 {
				return n, nil
			}
			next = s.segments[0].arrives
		case s.broken:
			return 0, c.failure("read", os.NewSyscallError("read", syscall.ECONNRESET))
		case passed(s.ends):
			return 0, io.EOF
		default:
			next = s.ends
		}
		c.net.wait(&s.changed, nil, next, s.readDeadline)
	}
}

func (n *Net) capacity(s *stream) int {
	if n.faults.isFrozen(s.link) || n.faults.delay[s.link] > 0 || n.faults.distance[s.link] > 0 {
		return heldSize
	}
	return s.capacity
}

// Write waits while the other end's buffer is full. After that end has closed, the error is syscall.EPIPE.
func (c *Conn) Write(p []byte) (n int, err error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for s := c.out; ; {
		room := c.net.capacity(s) - s.unread
		switch {
		case c.closed:
			return n, c.failure("write", net.ErrClosed)
		case passed(s.writeDeadline):
			return n, c.failure("write", os.ErrDeadlineExceeded)
		case s.broken || !s.ends.IsZero() || passed(s.abandoned) || room <= 0 && !s.abandoned.IsZero():
			return n, c.failure("write", os.NewSyscallError("write", syscall.EPIPE))
		case len(p) == 0 || c.net.faults.cut[s.link]:
			return len(p), nil
		case room <= 0:
			c.net.wait(&s.changed, nil, s.writeDeadline)
		default:
			part := p[n:min(n+room, len(p))]
			s.put(part, Latency+c.net.faults.distance[s.link], c.net.faults.delay[s.link])
			if n += len(part); n == len(p) {
				return n, nil
			}
		}
	}
}

// Close closes both directions. The other end reads the remaining data, and then io.EOF.
func (c *Conn) Close() error { return c.change("close", c.close) }

func (c *Conn) close() {
	c.closed = true
	if c.resets {
		c.in.reset()
		c.out.reset()
	}
	c.closeWrite()
	c.in.abandoned, c.in.segments, c.in.unread = time.Now().Add(Latency), nil, 0
	if !c.out.abandoned.IsZero() {
		delete(c.net.conns, c.dialer)
	}
}

// CloseWrite closes the direction to the other end.
func (c *Conn) CloseWrite() error { return c.change("close", c.closeWrite) }

func (c *Conn) closeWrite() {
	if c.out.ends.IsZero() {
		c.out.ends = time.Now().Add(Latency)
	}
}

// SetLinger with 0 makes Close reset the connection.
func (c *Conn) SetLinger(seconds int) error {
	return c.change("set", func() { c.resets = seconds == 0 })
}

// SetReadBuffer sets how many unread bytes this end takes. The minimum is 4 KiB.
func (c *Conn) SetReadBuffer(bytes int) error {
	return c.change("set", func() { c.in.capacity = max(bytes, 4<<10) })
}

// SetWriteBuffer sets how many unread bytes the other end takes. The minimum is 4 KiB.
func (c *Conn) SetWriteBuffer(bytes int) error {
	return c.change("set", func() { c.out.capacity = max(bytes, 4<<10) })
}

// SetDeadline sets the deadlines of reads and writes.
func (c *Conn) SetDeadline(t time.Time) error {
	return c.change("set", func() { c.in.readDeadline, c.out.writeDeadline = t, t })
}

// SetReadDeadline sets the deadline of reads.
func (c *Conn) SetReadDeadline(t time.Time) error {
	return c.change("set", func() { c.in.readDeadline = t })
}

// SetWriteDeadline sets the deadline of writes.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.change("set", func() { c.out.writeDeadline = t })
}

// LocalAddr returns a *net.TCPAddr or a *net.UnixAddr.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns a *net.TCPAddr or a *net.UnixAddr.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// change calls edit with the lock held, unless c is closed. It wakes the readers and writers of both ends.
func (c *Conn) change(op string, edit func()) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.failure(op, net.ErrClosed)
	}
	edit()
	c.in.changed.notify()
	c.out.changed.notify()
	return nil
}

func (c *Conn) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: c.local.Network(), Source: c.local, Addr: c.remote, Err: err}
}
