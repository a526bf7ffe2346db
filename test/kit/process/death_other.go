//go:build !linux

package process

import "syscall"

// deathSignal does nothing here, since only Linux can kill a process when its parent dies. If a test crashes, stop its
// nodes by hand.
func deathSignal() *syscall.SysProcAttr { return nil }
