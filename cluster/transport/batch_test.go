package transport

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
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

func TestTLSRecordsAreBatchedIntoOneWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("a")
		secrets := Secrets{NewSecret()}
		a, _ := startPort(t, network, "a", secrets, nil)
		b, _ := startPort(t, network, "b", secrets, nil)

		out, err := a.Dial(t.Context(), ProtoPeer, "b", b.Addr())
		if err != nil {
			t.Fatal(err)
		}

		raw := out.(*trackedConn).NetConn().(*batchConn)
		counted := &countingConn{Conn: raw.Conn}
		raw.out.Conn = counted

		in, err := b.Listener(ProtoPeer).Accept()
		if err != nil {
			t.Fatal(err)
		}

		received := make(chan []byte)
		go func() {
			data, _ := io.ReadAll(in)
			received <- data
		}()

		data := make([]byte, 256<<10)
		_, _ = rand.Read(data)
		if _, err := out.Write(data); err != nil || counted.writes != 1 {
			t.Errorf("sending 256 KiB took %d writes (error: %v), want 1", counted.writes, err)
		}

		if err := out.Close(); err != nil {
			t.Error(err)
		}
		if got := <-received; !bytes.Equal(got, data) {
			t.Errorf("the %d received bytes differ from those that were sent", len(got))
		}

		if _, err := out.Write(data); err == nil {
			t.Error("a write to a closed connection succeeded, want an error")
		}
	})
}
