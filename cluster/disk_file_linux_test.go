package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// withoutStatx calls f in a thread where statx fails as in Linux before 4.11. The thread ends with its goroutine.
func withoutStatx(f func() error) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_STATX, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		if err == nil {
			err = unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0)
		}
		if err == nil {
			err = f()
		}
		done <- err
	}()

	return <-done
}

// A change of the kernel version must not make the identity file look copied. A real copy is still detected.
func TestCopiedIdentityIsDetectedWithOrWithoutStatx(t *testing.T) {
	withStatx := func(f func() error) error { return f() }

	for name, kernels := range map[string][2]func(func() error) error{
		"old kernel": {withoutStatx, withoutStatx},
		"upgrade":    {withoutStatx, withStatx},
		"downgrade":  {withStatx, withoutStatx},
	} {
		t.Run(name, func(t *testing.T) {
			dir, id := t.TempDir(), identity{ID: "a"}
			write := func() error { return writeIdentity(dir, id) }
			read := func() (err error) { id, err = loadIdentity(dir); return err }
			if err := errors.Join(kernels[0](write), kernels[1](read)); err != nil || id.copied {
				t.Errorf("identity = %+v, %v; want it not marked as copied", id, err)
			}

			path := filepath.Join(dir, identityFile)
			data, err := os.ReadFile(path)
			err = errors.Join(err, os.WriteFile(path+".copy", data, 0o600), os.Rename(path+".copy", path), kernels[1](read))
			if err != nil || !id.copied {
				t.Errorf("identity from a copied file = %+v, %v; want it marked as copied", id, err)
			}
		})
	}
}
