package node

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"pier/cmd/pier/config"
	"pier/internal/limits"
	"pier/test/kit/wait"
)

// Both clients have the same IP address, as they would behind a proxy. The test needs real sockets, and so the real
// clock.
func TestStopWaitsOnlyForTheUndeliveredBytesOfTransfers(t *testing.T) {
	n := startNodeOn(t, nil, func(*config.Config) {})

	layer := bytes.Repeat([]byte("x"), 200<<10)
	blob := digest.FromBytes(layer).String()
	pushed := httptest.NewRecorder()
	n.parts.api.Control().ServeHTTP(pushed,
		httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v2/app/blobs/uploads/?digest="+blob,
			bytes.NewReader(layer)))
	if pushed.Code != http.StatusCreated {
		t.Fatalf("the upload got status %d, want 201: %s", pushed.Code, pushed.Body)
	}

	// Without a small receive buffer, the client's socket would accept the whole response.
	small := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<10) })
	}}

	// requestWithoutReading returns a function that says how much of the response the kernel still holds.
	requestWithoutReading := func(path string) (undelivered func() int64) {
		conn, err := small.DialContext(t.Context(), "tcp", n.Address())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n", path)

		peer := map[netip.AddrPort]bool{netip.MustParseAddrPort(conn.LocalAddr().String()): true}
		return func() int64 { return limits.Undelivered(n.public.lis.Addr(), peer) }
	}

	ofDocument := requestWithoutReading("/api/v1/openapi.json")
	ofLayer := requestWithoutReading("/v2/app/blobs/" + blob)

	wait.Until(t, time.Minute, "the node counts the layer, but not the document", func() error {
		if ofDocument() == 0 || ofLayer() == 0 {
			return errors.New("the kernel doesn't hold both responses")
		}
		if got, want := n.undelivered(), ofLayer(); got != want {
			return fmt.Errorf("the node would wait for %d bytes, want %d", got, want)
		}
		return nil
	})
}
