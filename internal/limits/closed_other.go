//go:build !linux

package limits

import "net"

// PeerClosed returns false, because only Linux reports a closed connection before its data has been read.
func PeerClosed(net.Conn) bool { return false }

// AwaitsAcknowledgment returns false, because only Linux reports what a connection's peer has yet to acknowledge.
func AwaitsAcknowledgment(net.Conn) bool { return false }
