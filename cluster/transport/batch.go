package transport

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"pier/internal/limits"
	"pier/internal/tlsbatch"
)

const (
	// recordSize is the maximum payload of a TLS record.
	recordSize = 16 << 10
	// aheadSize is the size of the read buffer. It fits the TLS records for a write of 256 KiB.
	aheadSize = 272 << 10

	// tunnelDrainTime is how long a congested tunnel may take to accept the next large write.
	tunnelDrainTime = 3 * time.Second
)

var errRetired = errors.New("the route to the node has changed")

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

// Read receives and decrypts data.
func (t *trackedConn) Read(p []byte) (int, error) {
	n, err := t.Conn.Read(p)
	if n > 0 {
		t.awaitsResponse.Store(false)
	}

	return n, err
}

// Write encrypts and sends p. If p spans several TLS records, they are batched to save system calls. A retired
// connection is closed instead if p begins a new request.
func (t *trackedConn) Write(p []byte) (int, error) {
	t.writing.Lock()
	defer t.writing.Unlock()

	continuesRequest := t.awaitsResponse.Swap(true) || t.wroteMuch
	if t.retired.Load() && !continuesRequest {
		_ = t.Close()
		return 0, errRetired
	}

	t.wroteMuch = len(p) > recordSize
	if !t.wroteMuch {
		return t.Conn.Write(p)
	}

	n, err := t.NetConn().(*batchConn).out.Copy(t.Conn, bytes.NewReader(p))
	if n > 0 {
		t.lastLargeWrite.Store(time.Now().UnixNano())
	}

	return int(n), err
}

// lastProgress estimates when the peer last sent or received data. The sender of a snapshot reads nothing, and even a
// dead connection accepts small writes, so the best evidence is the peer's TCP acknowledgments.
func (t *trackedConn) lastProgress() time.Time {
	batch := t.NetConn().(*batchConn)
	received := time.Unix(0, batch.lastRead.Load())
	sent := time.Unix(0, t.lastLargeWrite.Load())

	switch outer, isDetour := batch.Conn.(*trackedConn); {
	case isDetour && outer.id == t.id:
		sent = outer.lastProgress()
	case isDetour:
		// In a tunnel, the acknowledgments come from the helper, and a large write ends only when its buffers have drained.
		sent = sent.Add(tunnelDrainTime)
	default:
		sent = cmp.Or(limits.LastAcknowledged(batch.Conn), sent)
	}

	if sent.After(received) {
		return sent
	}
	return received
}
