package transport

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBothEndsRetransmitPromptly(t *testing.T) {
	listener, err := System().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()

	dialed, err := System().Dial(t.Context(), listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dialed.Close() }()

	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = accepted.Close() }()

	for end, conn := range map[string]net.Conn{"dialed": dialed, "accepted": accepted} {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}

		var option int
		_ = raw.Control(func(fd uintptr) {
			option, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS)
		})
		if option != 1 {
			t.Errorf("TCP_THIN_LINEAR_TIMEOUTS of the %s connection = %d, %v; want 1", end, option, err)
		}
	}
}
