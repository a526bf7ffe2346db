package tlsbatch

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/testca"
)

// countingConn counts its writes.
type countingConn struct {
	net.Conn
	writes int
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.writes++
	return c.Conn.Write(p)
}

// batchedConn sends its writes through a Writer.
type batchedConn struct {
	net.Conn
	out *Writer
}

func (c batchedConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// pair is a TLS connection whose server has a Writer.
type pair struct {
	server, client *tls.Conn
	out            *Writer
	raw            *countingConn
}

// connect returns an in-memory TLS connection that has completed its handshake.
func connect(t *testing.T, pool *Pool) pair {
	t.Helper()

	ca := testca.NewCA("test", time.Hour)
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	cert := ca.Sign(&x509.Certificate{DNSNames: []string{"server"}})

	here, there := net.Pipe()
	t.Cleanup(func() { _ = there.Close() })

	p := pair{raw: &countingConn{Conn: here}}
	p.out = &Writer{Conn: p.raw, Pool: pool}
	p.client = tls.Client(there, &tls.Config{RootCAs: roots, ServerName: "server"})
	p.server = tls.Server(batchedConn{Conn: here, out: p.out},
		&tls.Config{Certificates: []tls.Certificate{*cert.TLS()}, SessionTicketsDisabled: true})

	go func() { _ = p.client.Handshake() }()
	if err := p.server.Handshake(); err != nil {
		t.Fatal(err)
	}
	return p
}

// transfer sends 1 MiB, checks that it arrives, and returns the number of writes to the connection.
func (p pair) transfer(t *testing.T) int {
	t.Helper()

	data, got := make([]byte, 1<<20), make([]byte, 1<<20)
	_, _ = rand.Read(data)

	var receiving sync.WaitGroup
	receiving.Go(func() { _, _ = io.ReadFull(p.client, got) })

	p.raw.writes = 0
	n, err := p.out.Copy(p.server, io.LimitReader(bytes.NewReader(data), 1<<20))
	receiving.Wait()

	if err != nil || n != 1<<20 || !bytes.Equal(got, data) {
		t.Fatalf("Copy = %d bytes, %v, want 1 MiB to arrive intact", n, err)
	}
	return p.raw.writes
}

func TestStalledReceiversTakeLimitedBuffers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		pool := new(Pool)
		fast := connect(t, pool)
		if writes := fast.transfer(t); writes != 4 {
			t.Errorf("sending 1 MiB with a buffer took %d writes, want 4", writes)
		}

		var stalled []pair
		var copies sync.WaitGroup
		for range maxBuffers {
			p := connect(t, pool)
			stalled = append(stalled, p)
			copies.Go(func() {
				if _, err := p.out.Copy(p.server, rand.Reader); err == nil {
					t.Error("Copy succeeded although the connection was closed, want an error")
				}
			})
		}
		synctest.Wait()

		if writes := fast.transfer(t); writes < 64 {
			t.Errorf("sending 1 MiB while all buffers are in use took %d writes, want at least 64", writes)
		}

		// Closing a TLS connection writes an alert, which must not wait for the stalled batch.
		began := time.Now()
		for _, p := range stalled {
			_ = p.server.Close()
		}
		copies.Wait()

		if writes := fast.transfer(t); writes != 4 || time.Since(began) > 0 {
			t.Errorf("after closing the stalled connections, a transfer took %d writes and %s, want 4 and no delay",
				writes, time.Since(began))
		}
	})
}

// If writing a batch of TLS records fails, the connection is closed. Otherwise the TLS layer, which doesn't see the
// failure, would send further records after the missing ones.
func TestFailedBatchClosesTheConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := connect(t, new(Pool))
		_ = p.server.SetWriteDeadline(time.Now().Add(time.Second))

		if n, err := p.out.Copy(p.server, rand.Reader); n != 0 || err == nil {
			t.Errorf("Copy to a peer that doesn't read = %d bytes, %v, want 0 and an error", n, err)
		}
		if _, err := p.client.Read(make([]byte, 1)); err == nil {
			t.Error("the client's Read succeeded after a failed batch, want an error because the connection is closed")
		}
	})
}
