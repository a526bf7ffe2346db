package transport

import (
	"bufio"
	"net"
	"sync"
)

const (
	recordSize = 16 << 10  // of the largest TLS record
	batchSize  = 272 << 10 // has room for the records of a write of 256 KiB
)

// batchConn is the connection below TLS. Package tls makes a system call for about each record; batchConn joins them.
type batchConn struct {
	net.Conn
	ahead *bufio.Reader // nil until a whole record arrives at once, then kept until the connection ends

	mu    sync.Mutex
	batch *bufio.Writer // nil between batches
}

func (c *batchConn) Read(p []byte) (int, error) {
	if c.ahead != nil {
		return c.ahead.Read(p)
	}
	n, err := c.Conn.Read(p)
	if n >= recordSize {
		c.ahead = bufio.NewReaderSize(c.Conn, batchSize)
	}
	return n, err
}

func (c *batchConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch != nil {
		return c.batch.Write(p)
	}
	return c.Conn.Write(p)
}

// begin collects further writes in w.
func (c *batchConn) begin(w *bufio.Writer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Reset(c.Conn)
	c.batch = w
}

// end sends the collected writes. If that fails, it closes the connection, since TLS counts them as sent.
func (c *batchConn) end() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.batch.Flush()
	if c.batch = nil; err != nil {
		_ = c.Close()
	}
	return err
}

// Write sends the TLS records of p in few system calls.
func (t *trackedConn) Write(p []byte) (int, error) {
	t.writing.Lock()
	defer t.writing.Unlock()
	if len(p) <= recordSize {
		return t.Conn.Write(p)
	}
	raw, w := t.NetConn().(*batchConn), t.port.batches.Get().(*bufio.Writer)
	defer t.port.batches.Put(w)
	raw.begin(w)
	n, err := t.Conn.Write(p)
	if failed := raw.end(); failed != nil {
		return 0, failed
	}
	return n, err
}
