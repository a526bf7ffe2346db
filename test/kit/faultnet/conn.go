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
	// bufferSize is how many unread bytes a connection buffers in each direction.
	bufferSize = 256 << 10
	// heldSize replaces bufferSize on a link that is slow or frozen, so that writers don't have to wait for the clock.
	heldSize = 64 << 20
	// largePacket is the size above which Net.LoseLargePackets loses a write.
	largePacket = 8 << 10
)

// segment is the data of one write, together with the time at which it becomes readable.
type segment struct {
	data    []byte
	arrives time.Time
}

// stream is one direction of a connection.
type stream struct {
	link     link
	segments []segment
	// unread counts the bytes that have been written but not read. Writes block when it reaches the capacity.
	unread   int
	capacity int
	changed  signal

	readDeadline, writeDeadline time.Time

	// ends is when the reader learns that the writer has closed the stream, or zero before the writer closes it.
	ends time.Time
	// abandoned is when the writer learns that the reader has closed the stream, or zero before the reader closes it.
	abandoned time.Time
	// broken is set after the connection has been reset.
	broken bool
	// clogged is set after a large write was lost. TCP delivers nothing that follows it.
	clogged bool
}

// reset breaks the stream, and drops the data that is still in transit.
func (s *stream) reset() {
	for len(s.segments) > 0 {
		last := len(s.segments) - 1
		if passed(s.segments[last].arrives) {
			break
		}

		s.unread -= len(s.segments[last].data)
		s.segments = s.segments[:last]
	}

	s.broken = true
	s.changed.notify()
}

// take moves the data that has arrived into p, and returns the number of bytes. If early is true, it also takes data
// that is still in transit.
func (s *stream) take(p []byte, early bool) int {
	n := 0
	for n < len(p) && len(s.segments) > 0 {
		first := &s.segments[0]
		if !early && !passed(first.arrives) {
			break
		}

		copied := copy(p[n:], first.data)
		n += copied
		first.data = first.data[copied:]

		if len(first.data) == 0 {
			*first = segment{} // Let the garbage collector free the data.
			s.segments = s.segments[1:]
		}
	}

	if n > 0 {
		s.unread -= n
		s.changed.notify()
	}
	return n
}

// put appends a copy of p to the stream. The data arrives once the latency has passed and all earlier data has arrived,
// plus the given delay.
func (s *stream) put(p []byte, latency, delay time.Duration) {
	s.unread += len(p)

	// Nobody will read an abandoned stream, and keeping the data would distort the tests that measure memory.
	if !s.abandoned.IsZero() {
		return
	}

	arrives := time.Now().Add(latency)
	if len(s.segments) > 0 {
		previous := s.segments[len(s.segments)-1]
		if previous.arrives.After(arrives) {
			arrives = previous.arrives
		}
	}

	s.segments = append(s.segments, segment{data: slices.Clone(p), arrives: arrives.Add(delay)})
	s.changed.notify()
}

// Conn is one end of a connection. Its methods behave like those of *net.TCPConn, and are safe for concurrent use.
type Conn struct {
	net           *Net
	local, remote net.Addr
	in, out       *stream
	// dialer is the end that opened the connection, which may be this one. It is the key in Net.conns.
	dialer *Conn
	closed bool
	// resets makes Close reset the connection instead of shutting it down gracefully.
	resets bool
	// vanishes keeps the other end from learning of Close.
	vanishes bool
}

// connect returns the two ends of a new connection.
func (n *Net) connect(l link, from, to net.Addr) (dialer, accepted *Conn) {
	forward := &stream{link: l, capacity: bufferSize}
	backward := &stream{link: l.back(), capacity: bufferSize}

	dialer = &Conn{net: n, local: from, remote: to, in: backward, out: forward}
	dialer.dialer = dialer
	accepted = &Conn{net: n, local: to, remote: from, in: forward, out: backward, dialer: dialer}

	n.conns[dialer] = struct{}{}
	return dialer, accepted
}

// Read blocks until data has arrived, and copies it into p. It returns io.EOF after the other end has closed the
// connection. Other errors wrap syscall.ECONNRESET, os.ErrDeadlineExceeded or net.ErrClosed.
func (c *Conn) Read(p []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()

	s := c.in
	for {
		var wakeAt time.Time
		switch {
		case c.closed:
			return 0, c.failure("read", net.ErrClosed)
		case passed(s.readDeadline):
			return 0, c.failure("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case c.net.faults.isFrozen(s.link):
			// Nothing arrives until the link is thawed.
		case len(s.segments) > 0:
			// A full buffer is read without latency, because its blocked writer must not wait for the clock.
			full := s.unread >= c.net.capacity(s)
			if n := s.take(p, full); n > 0 {
				c.net.received[s.link.to] += int64(n)
				return n, nil
			}
			wakeAt = s.segments[0].arrives
		case s.broken:
			return 0, c.failure("read", os.NewSyscallError("read", syscall.ECONNRESET))
		case passed(s.ends):
			return 0, io.EOF
		default:
			wakeAt = s.ends
		}

		c.net.wait(&s.changed, nil, wakeAt, s.readDeadline)
	}
}

// capacity returns how many unread bytes a stream can buffer under the current faults.
func (n *Net) capacity(s *stream) int {
	slow := n.faults.delay[s.link] > 0 || n.faults.distance[s.link] > 0 || n.faults.rate[s.link] > 0
	if slow || n.faults.isFrozen(s.link) {
		return heldSize
	}
	return s.capacity
}

// Write sends p, and blocks while the other end's buffer is full. Its error wraps syscall.EPIPE if the connection was
// reset or closed by the other end, and otherwise os.ErrDeadlineExceeded or net.ErrClosed.
func (c *Conn) Write(p []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()

	s := c.out
	if c.net.faults.lossy[s.link] && len(p) > largePacket {
		s.clogged = true
	}

	written := 0
	for {
		free := c.net.capacity(s) - s.unread
		writeClosed := !s.ends.IsZero()
		fullForever := free <= 0 && !s.abandoned.IsZero()

		switch {
		case c.closed:
			return written, c.failure("write", net.ErrClosed)
		case passed(s.writeDeadline):
			return written, c.failure("write", os.ErrDeadlineExceeded)
		case s.broken || writeClosed || passed(s.abandoned) || fullForever:
			return written, c.failure("write", os.NewSyscallError("write", syscall.EPIPE))
		case len(p) == 0 || c.net.faults.cut[s.link] || s.clogged:
			return len(p), nil
		case free <= 0:
			c.net.wait(&s.changed, nil, s.writeDeadline)
			continue
		}

		part := p[written:min(written+free, len(p))]
		s.put(part, Latency+c.net.faults.distance[s.link], c.net.faults.sendTime(s.link, len(part)))

		written += len(part)
		if written == len(p) {
			return written, nil
		}
	}
}

// Close closes both directions. The other end reads the remaining data, and then gets io.EOF. A second call fails with
// net.ErrClosed.
func (c *Conn) Close() error { return c.change("close", c.close) }

// Vanish is like Close, but the packet that announces it is lost, as it is during a network cut. The other end reads
// the remaining data and then waits for more. It notices the loss only when one of its writes fails.
func (c *Conn) Vanish() error {
	return c.change("close", func() {
		c.vanishes = true
		c.close()
	})
}

func (c *Conn) close() {
	c.closed = true
	if c.resets {
		c.in.reset()
		c.out.reset()
	}
	if !c.vanishes {
		c.closeWrite()
	}

	c.in.abandoned = time.Now().Add(Latency)
	c.in.segments = nil
	c.in.unread = 0

	otherEndClosed := !c.out.abandoned.IsZero()
	if otherEndClosed {
		delete(c.net.conns, c.dialer)
	}
}

// CloseWrite shuts down the writing side of the connection. It fails with net.ErrClosed after Close.
func (c *Conn) CloseWrite() error { return c.change("close", c.closeWrite) }

func (c *Conn) closeWrite() {
	if c.out.ends.IsZero() {
		c.out.ends = time.Now().Add(Latency)
	}
}

// SetLinger makes Close reset the connection if seconds is 0. It fails with net.ErrClosed after Close.
func (c *Conn) SetLinger(seconds int) error {
	return c.change("set", func() { c.resets = seconds == 0 })
}

// SetReadBuffer sets how many incoming bytes are buffered, at least 4 KiB. It fails with net.ErrClosed after Close.
func (c *Conn) SetReadBuffer(bytes int) error {
	return c.change("set", func() { c.in.capacity = max(bytes, 4<<10) })
}

// SetWriteBuffer sets how many outgoing bytes are buffered, at least 4 KiB. It fails with net.ErrClosed after Close.
func (c *Conn) SetWriteBuffer(bytes int) error {
	return c.change("set", func() { c.out.capacity = max(bytes, 4<<10) })
}

// SetDeadline sets the deadline for reads and writes. It fails with net.ErrClosed after Close.
func (c *Conn) SetDeadline(t time.Time) error {
	return c.change("set", func() {
		c.in.readDeadline = t
		c.out.writeDeadline = t
	})
}

// SetReadDeadline sets the deadline for reads. It fails with net.ErrClosed after Close.
func (c *Conn) SetReadDeadline(t time.Time) error {
	return c.change("set", func() { c.in.readDeadline = t })
}

// SetWriteDeadline sets the deadline for writes. It fails with net.ErrClosed after Close.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.change("set", func() { c.out.writeDeadline = t })
}

// LocalAddr returns the address of this end, as a *net.TCPAddr or a *net.UnixAddr.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns the address of the other end, as a *net.TCPAddr or a *net.UnixAddr.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// change calls edit with the network's lock held, and then wakes the readers and writers of both ends. If c is closed,
// it returns an error for the operation op instead.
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
