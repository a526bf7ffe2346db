//go:build !linux

package transport

import "syscall"

// retransmitPromptly does nothing, because only Linux has an option for it.
func retransmitPromptly(_, _ string, _ syscall.RawConn) error { return nil }
