package audit

import (
	"bufio"
	"errors"
	"io"
	"os"

	"pier/internal/disk"
)

// makeRoom makes room for n more bytes below the file's maximum size. It begins to shorten the file before that is
// necessary, since copying takes seconds and new lines must not wait for it.
func (f *file) makeRoom(n int64) error {
	if f.done == nil && f.size+n > f.max/8*7 {
		if err := f.startCompaction(); err != nil {
			return err
		}
	}
	if len(f.done) > 0 || f.done != nil && f.size+n > f.max {
		return f.finishCompaction()
	}
	return nil
}

// startCompaction begins to copy the newest lines of each kind to a new file. Meanwhile, new lines still go to the old file.
// The copy may use the disk's reserved space, since it soon replaces the old file.
func (f *file) startCompaction() error {
	next, err := disk.Create(f.path + disk.TempSuffix)
	if err != nil {
		return err
	}
	done, size := make(chan error, 1), f.size
	f.next, f.copied, f.done = next, size, done
	go func() { done <- f.copyNewest(next, size) }()
	return nil
}

// finishCompaction waits for the copy, appends the lines that were written meanwhile, and renames it over the old file.
func (f *file) finishCompaction() error {
	err := <-f.done
	f.done = nil
	if err == nil {
		_, err = io.Copy(f.next, io.NewSectionReader(f.f, f.copied, f.size-f.copied))
	}
	if err = errors.Join(err, f.next.Sync(), f.next.Close()); err == nil {
		err = disk.Rename(f.next.Name(), f.path)
	}
	if err != nil {
		_ = os.Remove(f.next.Name()) // the rename may have succeeded
	}
	f.close()
	return errors.Join(err, f.open())
}

// copyNewest copies the newest lines of each kind from the first size bytes.
func (f *file) copyNewest(to *os.File, size int64) error {
	excess := [kinds]int64{-f.max / 4, -f.max / 4, -f.max / 4}
	err := f.scan(0, size, func(line []byte) error {
		excess[kindOf(line)] += int64(len(line)) + 1
		return nil
	})
	if err != nil {
		return err
	}
	w := bufio.NewWriter(to)
	err = f.scan(0, size, func(line []byte) error {
		if k := kindOf(line); excess[k] > 0 {
			excess[k] -= int64(len(line)) + 1
			return nil
		}
		_, err := w.Write(append(line, '\n'))
		return err
	})
	return errors.Join(err, w.Flush(), to.Sync())
}
