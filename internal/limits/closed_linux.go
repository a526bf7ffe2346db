package limits

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// PeerClosed reports whether the kernel knows that the peer of a TCP or Unix connection has closed or reset it. Unlike
// a read, it sees that at once, even behind unread data. It returns false if c isn't such a connection.
func PeerClosed(c net.Conn) bool {
	// The kernel reports errors and hang-ups without being asked.
	request := []unix.PollFd{{Events: unix.POLLRDHUP}}
	err := withSocket(c, func(fd uintptr) {
		request[0].Fd = int32(fd)
		for {
			if _, err := unix.Poll(request, 0); !errors.Is(err, unix.EINTR) {
				return
			}
		}
	})

	return err != nil || request[0].Revents != 0
}

// AwaitsAcknowledgment reports whether the peer of a TCP connection has yet to acknowledge some of the bytes that were
// written to it. It returns false if that is unknown.
func AwaitsAcknowledgment(c net.Conn) bool {
	info := tcpInfo(c)
	return info.Unacked > 0 || info.Notsent_bytes > 0
}
