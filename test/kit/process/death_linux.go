package process

import "syscall"

// deathSignal makes the kernel kill a node if the program that started it dies. The node has its own process group, so
// that Ctrl-C reaches only that program.
func deathSignal() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
