package boltfile

import (
	"encoding/binary"
	"errors"
	"os"
)

const (
	minExtension = 128 << 10
	maxExtension = 2 << 20
)

// Extend appends zeros to a file before bbolt needs the pages. bbolt itself grows a file by a hole, and each sync of a
// page in that hole also has to commit the file system's journal. Extend may be called while bbolt writes.
func Extend(path string) (err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var meta [64]byte // the first page has the page size at 24, and the number of pages at 56
	_, err = f.ReadAt(meta[:], 0)
	info, failed := f.Stat()
	if err := errors.Join(err, failed); err != nil {
		return err
	}
	used := int64(binary.NativeEndian.Uint32(meta[24:])) * int64(binary.NativeEndian.Uint64(meta[56:]))
	if ahead := min(used/2, maxExtension); ahead >= minExtension && info.Size()-used < ahead/2 {
		_, err = f.Write(make([]byte, ahead))
	}
	return err
}
