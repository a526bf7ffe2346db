package limits

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// Once the limit is reached, reads fail until Allow permits more bytes.
func TestBoundedConnReadsOnlyTheAllowedBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer here.Close()
		go func() {
			defer there.Close()
			_, _ = there.Write(make([]byte, 30))
		}()

		c := NewBoundedConn(here, 10)
		for range 3 {
			if got, err := io.ReadAll(c); len(got) != 10 || !errors.Is(err, ErrHandshake) {
				t.Fatalf("reading past the limit = %d bytes, %v, want 10 bytes and ErrHandshake", len(got), err)
			}
			c.Allow(10)
		}

		if got, err := io.ReadAll(c); len(got) > 0 || err != nil {
			t.Errorf("reading after the peer has closed = %d bytes, %v, want no bytes and no error", len(got), err)
		}
	})
}

// After a write has timed out, later writes must fail even with a new deadline. This matters because closing a TLS
// connection sets a new deadline and writes to it.
func TestNoWriteAfterATimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer func() { _ = there.Close() }()
		c := NewBoundedConn(here, 10)
		for _, want := range []error{os.ErrDeadlineExceeded, net.ErrClosed} {
			if err := c.SetWriteDeadline(time.Now().Add(time.Millisecond)); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Write([]byte("x")); !errors.Is(err, want) {
				t.Errorf("writing to a peer that doesn't read = %v, want %v", err, want)
			}
		}
	})
}
