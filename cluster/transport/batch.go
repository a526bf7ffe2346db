package transport

import (
	"bufio"
	"net"
	"sync"
)

const (
	// recordSize is the maximum payload of a TLS record.
	recordSize = 16 << 10
	// batchSize is the size of the read and write buffers. It fits the TLS records for a write of 256 KiB.
	batchSize = 272 << 10
)

// batchConn buffers the TCP connection underneath TLS. On its own, package tls makes about one system call per record;
// batchConn combines many records into one call.
type batchConn struct {
	net.Conn
	// ahead is the read buffer. It is allocated when a read first returns a full-sized record, and is then kept for the
	// life of the connection.
	ahead *bufio.Reader

	mu    sync.Mutex
	batch *bufio.Writer // the write buffer between calls of begin and end, and nil otherwise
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

// begin starts a batch: until end is called, writes are collected in buffer.
func (c *batchConn) begin(buffer *bufio.Writer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	buffer.Reset(c.Conn)
	c.batch = buffer
}

// end flushes the current batch. If that fails, it closes the connection, because the TLS layer already considers the
// buffered records sent.
func (c *batchConn) end() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	err := c.batch.Flush()
	c.batch = nil
	if err != nil {
		_ = c.Close()
	}

	return err
}

// Write encrypts and sends p. If p spans several TLS records, they are batched to save system calls.
func (t *trackedConn) Write(p []byte) (int, error) {
	t.writing.Lock()
	defer t.writing.Unlock()

	if len(p) <= recordSize {
		return t.Conn.Write(p)
	}

	buffer := t.port.batches.Get().(*bufio.Writer)
	defer t.port.batches.Put(buffer)

	raw := t.NetConn().(*batchConn)
	raw.begin(buffer)
	n, writeErr := t.Conn.Write(p)
	if err := raw.end(); err != nil {
		return 0, err
	}

	return n, writeErr
}
