//go:build !linux

package limits

import (
	"net"
	"net/netip"
	"time"
)

// Delivered always returns 0 on this system. On Linux, it returns how many bytes the connection's peer has
// acknowledged.
func Delivered(net.Conn) int64 { return 0 }

// Unsent returns 0, because only Linux reports how many bytes of a connection have yet to be sent.
func Unsent(net.Conn) int64 { return 0 }

// Undelivered returns 0, because only Linux reports how many bytes a listener's peers have yet to acknowledge.
func Undelivered(net.Addr, map[netip.AddrPort]bool) int64 { return 0 }

// LastAcknowledged returns the zero time, because only Linux reports when a peer last acknowledged a packet.
func LastAcknowledged(net.Conn) time.Time { return time.Time{} }
