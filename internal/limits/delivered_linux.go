package limits

import (
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// Delivered returns how many bytes the peer of a TCP connection has acknowledged, or 0 if that can't be determined.
func Delivered(c net.Conn) int64 { return int64(tcpInfo(c).Bytes_acked) }

// Unsent returns how many bytes the kernel has accepted for c, but has yet to send. It returns 0 if that is unknown.
func Unsent(c net.Conn) int64 {
	// A node asks after every download of a layer, and this request is cheaper than tcpInfo.
	var unsent uint32
	_ = withSocket(c, func(fd uintptr) {
		if count, err := unix.IoctlGetUint32(int(fd), unix.SIOCOUTQNSD); err == nil {
			unsent = count
		}
	})

	return int64(unsent)
}

// Undelivered returns how many bytes the given peers of a TCP listener have yet to acknowledge, or 0 if that is
// unknown. Unlike Unsent, it covers closed connections, whose last bytes the kernel is still sending.
func Undelivered(listener net.Addr, peers map[netip.AddrPort]bool) int64 {
	address, isTCP := listener.(*net.TCPAddr)
	if !isTCP || len(peers) == 0 {
		return 0
	}

	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0
	}

	// A table is missing if the kernel lacks that version of IP.
	ipv4, _ := proc.NetTCP()  //nolint:staticcheck // The replacement is faster, but needs another dependency.
	ipv6, _ := proc.NetTCP6() //nolint:staticcheck // The same applies here.

	var total int64
	for _, socket := range slices.Concat(ipv4, ipv6) {
		remote, _ := netip.AddrFromSlice(socket.RemAddr)
		if !peers[netip.AddrPortFrom(remote.Unmap(), uint16(socket.RemPort))] {
			continue
		}

		hasAddress := address.IP.IsUnspecified() || address.IP.Equal(socket.LocalAddr)
		hasData := socket.TxQueue > 1 // The FIN of a closed connection counts as one byte.
		if hasAddress && int(socket.LocalPort) == address.Port && hasData {
			total += int64(socket.TxQueue)
		}
	}

	return total
}

// LastAcknowledged returns when the peer of c last acknowledged a packet, or the zero time if that is unknown.
func LastAcknowledged(c net.Conn) time.Time {
	info := tcpInfo(c)
	if info.Bytes_acked == 0 {
		return time.Time{}
	}

	return time.Now().Add(-time.Duration(info.Last_ack_recv) * time.Millisecond)
}

// tcpInfo returns the kernel's statistics of a connection, or the zero value unless c is an open TCP connection.
func tcpInfo(c net.Conn) unix.TCPInfo {
	var result unix.TCPInfo
	_ = withSocket(c, func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			result = *info
		}
	})

	return result
}

// withSocket calls use with the file descriptor of c. It does nothing if c isn't a socket, and fails if c is closed.
func withSocket(c net.Conn, use func(fd uintptr)) error {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return nil
	}

	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}

	return raw.Control(use)
}
