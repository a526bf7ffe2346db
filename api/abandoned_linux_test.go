package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/request"
	"pier/internal/late"
)

// These tests are about what the kernel knows, so they use real sockets.

// sendChange starts a server and sends it a request. Its handler reports whether confirm succeeds, once proceed is
// closed. The handler doesn't read the body, so net/http can't notice by itself that the client has left.
func sendChange(
	t *testing.T, network string, proceed <-chan struct{}, confirm func(context.Context) error,
) (conn net.Conn, result <-chan error) {
	address := "127.0.0.1:0"
	if network == "unix" {
		address = filepath.Join(t.TempDir(), "s")
	}

	listener, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	if network == "tcp" {
		listener = Limit(listener, 4, false)
	}

	confirmed := make(chan error, 1)
	server := NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, r := request.New(w, r, request.BodyIdle, false)
		r = watchClient(info, r)

		<-proceed
		confirmed <- confirm(r.Context())
		_, _ = io.WriteString(info, "done")
	}), nil)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })

	conn, err = net.Dial(network, listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	if _, err := io.WriteString(conn, "PUT / HTTP/1.1\r\nHost: pier\r\nContent-Length: 2\r\n\r\n{}"); err != nil {
		t.Fatal(err)
	}
	return conn, confirmed
}

func TestClosedConnectionAbandonsItsChange(t *testing.T) {
	for _, network := range []string{"tcp", "unix"} {
		closed := make(chan struct{})
		conn, result := sendChange(t, network, closed, func(ctx context.Context) error {
			return late.Confirm(ctx, time.Time{})
		})

		_ = conn.Close()
		close(closed)

		if err := <-result; !errors.Is(err, late.ErrAbandoned) {
			t.Errorf("confirming a change whose %s connection is closed = %v, want late.ErrAbandoned", network, err)
		}
	}
}

func TestPingsLeaveTheResponseIntact(t *testing.T) {
	now := make(chan struct{})
	close(now)

	pings := 0
	conn, result := sendChange(t, "tcp", now, func(ctx context.Context) error {
		for ; ; pings++ {
			if err := late.Confirm(ctx, time.Now()); err != nil {
				return err
			}
		}
	})

	if err := <-result; !errors.Is(err, errClientUnconfirmed) || pings != len(plainResponseStart) {
		t.Errorf("after %d gaps, the confirmation = %v, want a refusal after %d", pings, err, len(plainResponseStart))
	}

	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("the response after the pings is malformed: %v", err)
	}
	defer func() { _ = response.Body.Close() }()

	var body strings.Builder
	if _, err := io.Copy(&body, response.Body); err != nil || body.String() != "done" {
		t.Errorf("the body after the pings = %q, %v, want done", body.String(), err)
	}
}
