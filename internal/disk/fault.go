package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// ErrFaulty means that the disk refuses writes for a reason other than a lack of space.
var ErrFaulty = errors.New("the disk refuses writes")

// FaultError reports why a directory can't be written to. It matches ErrFaulty.
type FaultError struct {
	Dir string
	Err error
}

// Error names the directory and the cause. For a permission error, it also names the user that Pier runs as.
func (e *FaultError) Error() string {
	return fmt.Sprintf("can't write to %s: %v", e.Dir, NameUser(e.Err))
}

// Unwrap returns ErrFaulty and the cause.
func (e *FaultError) Unwrap() []error { return []error{ErrFaulty, e.Err} }

// faults are the errors with which a file system refuses a write although it has space.
var faults = []error{syscall.EROFS, syscall.EIO, syscall.EXDEV, syscall.ESTALE, syscall.ENOTCONN, fs.ErrPermission}

// Wrap classifies the error from a write. The result also matches ErrNoSpace if the disk is full, or ErrFaulty if the
// disk refuses writes for another reason. Any other error, including nil, is returned unchanged.
func Wrap(err error) error {
	switch {
	case err == nil || IsRefused(err):
		return err
	case IsFull(err):
		return fmt.Errorf("%w (%w)", ErrNoSpace, err)
	case slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) }):
		return fmt.Errorf("%w (%w)", ErrFaulty, err)
	}
	return err
}

// IsRefused reports whether err matches ErrNoSpace or ErrFaulty, in which case the write may succeed on another node.
func IsRefused(err error) bool { return errors.Is(err, ErrNoSpace) || errors.Is(err, ErrFaulty) }

// Remedy returns advice for the operator on how to fix an error from Disk.Check.
func Remedy(err error) string {
	switch {
	case errors.Is(err, ErrHangs):
		return "stop other programs that keep the disk busy, and see the system log for disk errors"
	case errors.Is(err, syscall.EXDEV):
		return "these folders must be on one file system; mount the disk elsewhere, and pass its path to --blob-dir"
	case errors.Is(err, syscall.EROFS):
		return "see the system log for disk errors, repair the file system, and mount it for writing"
	case errors.Is(err, fs.ErrPermission):
		return "make the user that runs pier the owner of the directory and all files in it (chown -R)"
	case IsFull(err):
		return "raise the disk quota of the user that runs pier, or enlarge the disk"
	}
	return "see the system log for disk errors, and check that the disk is mounted"
}

// NameUser extends a file permission error with the name of the user that this process runs as. Any other error,
// including nil, is returned unchanged.
func NameUser(err error) error {
	if _, alreadyNamed := errors.AsType[userError](err); alreadyNamed {
		return err
	}

	_, isPathError := errors.AsType[*fs.PathError](err)
	_, isLinkError := errors.AsType[*os.LinkError](err)
	if (isPathError || isLinkError) && errors.Is(err, fs.ErrPermission) {
		return userError{err}
	}

	return err
}

// userError appends the name of the process's user to an error message.
type userError struct{ error }

func (e userError) Unwrap() error { return e.error }

func (e userError) Error() string {
	name := strconv.Itoa(cmp.Or(os.Geteuid(), int(assumedOwner.Load())))
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	return fmt.Sprintf("%v (pier runs as the user %s)", e.error, name)
}
