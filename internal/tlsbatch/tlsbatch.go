// Package tlsbatch sends many TLS records in one system call. On its own, package tls makes a call for each record of
// 16 KiB, which takes more CPU time than the encryption. Start with [Writer].
package tlsbatch

import (
	"cmp"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// readSize is how many bytes Copy reads at once.
	readSize = 256 << 10
	// batchSize is the most data in one batch. It leaves space for the headers that protocols add to readSize bytes.
	batchSize = readSize + 4<<10
	// maxBuffers limits the buffers of a Pool to 17 MB, so that thousands of slow receivers can't exhaust the memory.
	maxBuffers = 32
)

type buffer struct {
	data    [readSize]byte
	records [batchSize + 4<<10]byte
}

// Pool lends buffers to Writers. The zero value is ready to use, and is safe for concurrent use.
type Pool struct {
	free  sync.Pool
	inUse atomic.Int64
}

// Writer is the layer between TLS and a connection. Write is safe for concurrent use, but only one Copy may run at a
// time.
type Writer struct {
	// Conn and Pool must be set before the first call.
	Conn net.Conn
	Pool *Pool

	// mu is never held during I/O. Otherwise tls.Conn.Close, which writes an alert, would wait for a stalled receiver.
	mu    sync.Mutex
	batch []byte // collects the records of the current batch, and is nil between batches
}

// Write sends p to the connection, or adds it to the current batch.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	isBatching := w.batch != nil
	if isBatching {
		w.batch = append(w.batch, p...)
	}
	w.mu.Unlock()

	if isBatching {
		return len(p), nil
	}
	return w.Conn.Write(p)
}

// Copy is like io.Copy, for a dst that writes through TLS to w. It sends the records in batches, unless all buffers of
// the pool are in use. If a batch can't be sent, Copy closes the connection, because TLS considers those records sent.
func (w *Writer) Copy(dst io.Writer, src io.Reader) (int64, error) {
	if w.Pool.inUse.Add(1) > maxBuffers {
		w.Pool.inUse.Add(-1)
		return io.Copy(dst, src)
	}
	defer w.Pool.inUse.Add(-1)

	buf, ok := w.Pool.free.Get().(*buffer)
	if !ok {
		buf = new(buffer)
	}
	defer w.Pool.free.Put(buf)

	return io.CopyBuffer(batcher{below: w, above: dst, buf: buf}, src, buf.data[:])
}

// flush sends the current batch, and ends it. It also sends the records that TLS writes in the meantime, such as a
// response to a key update.
func (w *Writer) flush() (err error) {
	for {
		w.mu.Lock()
		records := w.batch
		w.batch = records[len(records):]

		if len(records) == 0 || err != nil {
			w.batch = nil
			w.mu.Unlock()
			return err
		}
		w.mu.Unlock()

		if _, err = w.Conn.Write(records); err != nil {
			_ = w.Conn.Close()
		}
	}
}

// batcher writes to the layer above TLS, and makes the layer below it collect the resulting records.
type batcher struct {
	above io.Writer
	below *Writer
	buf   *buffer
}

func (b batcher) Write(p []byte) (sent int, err error) {
	for data := range slices.Chunk(p, batchSize) {
		b.below.mu.Lock()
		b.below.batch = b.buf.records[:0]
		b.below.mu.Unlock()

		_, writeErr := b.above.Write(data)
		flushErr := b.below.flush()
		if err := cmp.Or(flushErr, writeErr); err != nil {
			return sent, err
		}
		sent += len(data)
	}

	return sent, nil
}
