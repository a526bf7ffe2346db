//go:build !linux

package limits

import "net"

// Delivered always returns 0 on this system. On Linux, it returns how many bytes the connection's peer has
// acknowledged.
func Delivered(net.Conn) int64 { return 0 }
