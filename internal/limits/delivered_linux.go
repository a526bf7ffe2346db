package limits

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Delivered returns how many bytes the peer of a TCP connection has acknowledged, or 0 if that can't be determined.
func Delivered(c net.Conn) int64 {
	tcp, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}

	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}

	var acknowledged int64
	_ = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			acknowledged = int64(info.Bytes_acked)
		}
	})

	return acknowledged
}
