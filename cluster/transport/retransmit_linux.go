package transport

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// retransmitPromptly keeps TCP from doubling its timeout for the first six retransmissions, as long as a connection has
// fewer than four packets in flight. RPCs and Raft send such small messages, and four losses in a row on a congested
// link would otherwise stall them for three seconds. Transfers of blobs back off as usual. See tcp-thin.rst in the
// documentation of Linux.
func retransmitPromptly(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		// The option only saves time, so a sandbox that lacks it isn't a reason to fail.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1)
	})
}
