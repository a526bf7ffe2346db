package disk

import (
	"errors"
	"os"
	"syscall"
)

// ErrLocked reports that a file is already locked.
var ErrLocked = errors.New("the file is locked")

// Lock locks f exclusively, or returns ErrLocked at once. The lock ends with Unlock or with the process.
func Lock(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock ends the lock of f, and leaves f open. Closing f isn't enough: a child process has copies of all open files
// until it has started its program, and the lock lasts as long as any copy.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
