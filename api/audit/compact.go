package audit

import (
	"bufio"
	"errors"
	"io"
	"os"

	"pier/internal/disk"
)

// makeRoom compacts the file as needed, so that n more bytes fit within its maximum size. A compaction takes seconds
// and shouldn't hold up new lines, so it starts in the background when the file is seven eighths full. makeRoom waits
// for the compaction only if the file fills up in the meantime.
func (f *file) makeRoom(n int64) error {
	if f.done == nil {
		nearlyFull := f.size+n > f.max/8*7
		if !nearlyFull {
			return nil
		}

		if err := f.startCompaction(); err != nil {
			return err
		}
	}

	copyFinished := len(f.done) > 0
	full := f.size+n > f.max
	if copyFinished || full {
		return f.finishCompaction()
	}

	return nil
}

// startCompaction starts a goroutine that copies the newest lines to a new file, while further lines still go to the
// old file. The new file may use the disk's reserved space, because it will soon replace the larger old one.
func (f *file) startCompaction() error {
	next, err := disk.Create(f.path + disk.TempSuffix)
	if err != nil {
		return err
	}

	done := make(chan error, 1)
	size := f.size

	f.next = next
	f.copied = size
	f.done = done

	go func() { done <- f.copyNewest(next, size) }()
	return nil
}

// finishCompaction waits for the running compaction, and switches to the new file. If the compaction has failed, the
// new file is discarded instead.
func (f *file) finishCompaction() error {
	err := f.installCompacted()
	if err != nil {
		// The temporary file is already gone if the rename succeeded and only the directory's sync failed.
		_ = os.Remove(f.next.Name())
	}

	f.compactions.Add(1)
	f.close()
	return errors.Join(err, f.open())
}

// installCompacted waits for the background copy, appends the lines that were written in the meantime, and renames the
// new file over the old one. It always closes the new file.
func (f *file) installCompacted() error {
	err := <-f.done
	f.done = nil
	if err != nil {
		return errors.Join(err, f.next.Close())
	}

	newLines := io.NewSectionReader(f.f, f.copied, f.size-f.copied)
	_, copyErr := io.Copy(f.next, newLines)
	if err := errors.Join(copyErr, f.next.Sync(), f.next.Close()); err != nil {
		return err
	}

	return disk.Rename(f.next.Name(), f.path)
}

// copyNewest reads the first size bytes of the log, and copies the newest lines of each kind to dst. Each kind may keep
// up to a quarter of the log's maximum size.
func (f *file) copyNewest(dst *os.File, size int64) error {
	// The first pass adds up the bytes of each kind.
	var remaining [kinds]int64
	err := f.scan(0, size, func(line []byte) error {
		remaining[kindOf(line)] += int64(len(line)) + 1
		return nil
	})
	if err != nil {
		return err
	}

	// The second pass skips the oldest lines of each kind, until the remaining ones fit into the kind's share.
	share := f.max / 4
	w := bufio.NewWriter(dst)
	err = f.scan(0, size, func(line []byte) error {
		k := kindOf(line)
		if remaining[k] > share {
			remaining[k] -= int64(len(line)) + 1
			return nil
		}

		_, err := w.Write(append(line, '\n'))
		return err
	})

	return errors.Join(err, w.Flush(), dst.Sync())
}
