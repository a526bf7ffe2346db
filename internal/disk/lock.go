package disk

import (
	"errors"
	"os"
	"syscall"
)

// ErrLocked reports that a file is already locked.
var ErrLocked = errors.New("the file is locked")

// Lock takes an exclusive advisory lock on f without waiting, and returns ErrLocked if the file is already locked. The
// lock is held until Unlock is called or the process exits.
func Lock(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock on f and leaves f open. It returns any error from flock.
//
// Closing f isn't enough to release the lock. Between fork and exec, a child process shares all file descriptors, and
// the lock is held as long as any of them is open.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
