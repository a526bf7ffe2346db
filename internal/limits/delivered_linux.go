package limits

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Delivered returns how many bytes the other side of a TCP connection has acknowledged, or 0 if that isn't known.
func Delivered(c net.Conn) (n int64) {
	tcp, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = int64(info.Bytes_acked)
		}
	})
	return n
}
