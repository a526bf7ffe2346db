//go:build !linux

package limits

import "net"

// Delivered returns 0: only Linux is asked how many bytes the other side has acknowledged.
func Delivered(net.Conn) int64 { return 0 }
