package transport

import (
	"bufio"
	"bytes"
	"net"
	"sync/atomic"
	"time"

	"pier/internal/tlsbatch"
)

const (
	// recordSize is the maximum payload of a TLS record.
	recordSize = 16 << 10
	// aheadSize is the size of the read buffer. It fits the TLS records for a write of 256 KiB.
	aheadSize = 272 << 10
)

// batchConn buffers the TCP connection underneath TLS. On its own, package tls makes about one system call per record;
// batchConn combines many records into one call.
type batchConn struct {
	net.Conn
	// ahead is the read buffer. It is allocated when a read first returns a full-sized record, and is then kept for the
	// life of the connection.
	ahead *bufio.Reader
	out   tlsbatch.Writer

	lastRead atomic.Int64 // when data last arrived, in Unix nanoseconds
}

func (p *Port) newBatchConn(conn net.Conn) *batchConn {
	return &batchConn{Conn: conn, out: tlsbatch.Writer{Conn: conn, Pool: &p.batches}}
}

func (c *batchConn) Read(p []byte) (int, error) {
	n, err := c.readAhead(p)
	if n > 0 {
		c.lastRead.Store(time.Now().UnixNano())
	}

	return n, err
}

func (c *batchConn) readAhead(p []byte) (int, error) {
	if c.ahead != nil {
		return c.ahead.Read(p)
	}

	n, err := c.Conn.Read(p)
	if n >= recordSize {
		c.ahead = bufio.NewReaderSize(c.Conn, aheadSize)
	}

	return n, err
}

func (c *batchConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// Write encrypts and sends p. If p spans several TLS records, they are batched to save system calls.
func (t *trackedConn) Write(p []byte) (int, error) {
	t.writing.Lock()
	defer t.writing.Unlock()

	if len(p) <= recordSize {
		return t.Conn.Write(p)
	}

	n, err := t.NetConn().(*batchConn).out.Copy(t.Conn, bytes.NewReader(p))
	return int(n), err
}

// hasReadSince reports whether any data has arrived on the connection after the given time.
func (t *trackedConn) hasReadSince(since time.Time) bool {
	return t.NetConn().(*batchConn).lastRead.Load() > since.UnixNano()
}
