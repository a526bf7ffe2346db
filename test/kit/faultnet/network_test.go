package faultnet

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// connectedPair returns a connection from node a to node b. Reads and writes fail after a minute.
func connectedPair(t *testing.T) (n *Net, a, b *Conn) {
	t.Helper()
	n = New()
	lis, err := n.Of("b").Listen(":0")
	wantError(t, err, nil)
	dialed, err := n.Of("a").From("192.0.2.1").Dial(t.Context(), lis.Addr().String())
	wantError(t, err, nil)
	accepted, err := lis.Accept()
	wantError(t, err, nil)
	deadline := time.Now().Add(time.Minute)
	wantError(t, errors.Join(dialed.SetDeadline(deadline), accepted.SetDeadline(deadline)), nil)
	return n, dialed.(*Conn), accepted.(*Conn)
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("error of the network operation = %v, want %v", got, want)
	}
}

// send sends a byte, and returns how long it took to arrive.
func send(from, to *Conn) (time.Duration, error) {
	began := time.Now()
	_, err := from.Write([]byte{1})
	if err == nil {
		_, err = to.Read(make([]byte, 1))
	}
	return time.Since(began), err
}

func TestConnectionDeliversDataAndBlocksWhenFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, a, b := connectedPair(t)
		if ip := b.RemoteAddr().(*net.TCPAddr).IP.String(); ip != "192.0.2.1" {
			t.Errorf("the connection comes from %s, want 192.0.2.1", ip)
		}

		sent := make([]byte, 10*bufferSize+1)
		_, _ = rand.Read(sent)
		began := time.Now()
		go func() { _, _ = a.Write(sent); _ = a.CloseWrite() }()

		got, err := io.ReadAll(b)
		if err != nil || !bytes.Equal(got, sent) || time.Since(began) != Latency {
			t.Errorf("read %d bytes in %s (error: %v), want the %d sent bytes in %s",
				len(got), time.Since(began), err, len(sent), Latency)
		}

		_, err = send(b, a)
		wantError(t, err, nil)

		n, err := b.Write(sent)
		if wantError(t, err, os.ErrDeadlineExceeded); n != bufferSize {
			t.Errorf("wrote %d bytes to a peer that doesn't read, want %d", n, bufferSize)
		}
	})
}

func TestFaultsDelayOrBreakConnections(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(n *Net, b *Conn)
		took  time.Duration
		err   error
	}{
		"none":       {func(*Net, *Conn) {}, Latency, nil},
		"delay":      {func(n *Net, _ *Conn) { n.Delay("a", "b", time.Second) }, time.Second + Latency, nil},
		"cut":        {func(n *Net, _ *Conn) { n.CutOneWay("a", "b") }, time.Minute, os.ErrDeadlineExceeded},
		"cut back":   {func(n *Net, _ *Conn) { n.CutOneWay("b", "a") }, Latency, nil},
		"healed cut": {func(n *Net, _ *Conn) { n.Cut("a", "b"); n.Heal() }, 0, syscall.EPIPE},
		"refuse":     {func(n *Net, _ *Conn) { n.Refuse("a", "b") }, 0, syscall.EPIPE},
		"block":      {func(n *Net, _ *Conn) { n.BlockTCP("b") }, 0, syscall.EPIPE},
		"linger 0":   {func(_ *Net, b *Conn) { _, _ = b.SetLinger(0), b.Close() }, 0, syscall.EPIPE},
		"freeze":     {func(n *Net, _ *Conn) { n.Freeze("b"); time.AfterFunc(time.Second, n.Heal) }, time.Second, nil},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			n, a, b := connectedPair(t)
			c.fault(n, b)

			took, err := send(a, b)
			if wantError(t, err, c.err); took != c.took {
				t.Errorf("sending a byte took %s, want %s", took, c.took)
			}
		})
	}
}

func TestListenAndDialFailLikeRealSockets(t *testing.T) {
	for _, address := range []string{"localhost:80", "[::1]:80", "/run/pier.sock"} {
		bubble.Run(t, address, func(t *testing.T) {
			v := New().Of("a")
			lis, err := v.Listen(address)
			wantError(t, err, nil)
			_, err = v.Listen(address)
			wantError(t, err, syscall.EADDRINUSE)
			c, err := v.Dial(t.Context(), address)
			wantError(t, errors.Join(err, lis.Close()), nil)
			_, err = c.Read(make([]byte, 1))
			wantError(t, err, syscall.ECONNRESET)
			_, err = v.Dial(t.Context(), address)
			wantError(t, err, syscall.ECONNREFUSED)
		})
	}
}

func TestPacketsAreLostWhileALinkIsCut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := New()
		a, errA := n.Of("a").ListenPacket(n.Address())
		b, errB := n.Of("b").ListenPacket(n.Address())
		wantError(t, errors.Join(errA, errB), nil)
		n.Cut("a", "b")
		_, _ = a.WriteTo([]byte("lost"), b.LocalAddr())
		n.Heal()
		_, _ = a.WriteTo([]byte("sent"), b.LocalAddr())
		got := make([]byte, 4)
		if _, from, err := b.ReadFrom(got); err != nil || string(got) != "sent" || from != a.LocalAddr() {
			t.Errorf("received %q from %s (error: %v), want the packet that node a sent after Heal", got, from, err)
		}
	})
}
