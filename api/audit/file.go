package audit

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"sync/atomic"

	"pier/api/client"
	"pier/api/request"
)

// maxLine is the maximum length of a line, in bytes. Readers skip longer lines as corrupt.
const maxLine = 64 << 10

// file is the audit log on disk, with its lines in the order of their sequence numbers. Only one goroutine may append
// to it, but others may read it at the same time.
type file struct {
	path  string
	space func(n int64) error // see Config.Space
	max   int64               // the maximum size in bytes; the file is compacted before it gets there
	f     *os.File            // the handle for appending; nil while the file is closed
	size  int64

	compactions atomic.Uint64
	gap         atomic.Pointer[fileGap]

	// These fields describe a compaction, during which a goroutine copies the newest lines to a new file.
	next   *os.File   // the new file
	copied int64      // the offset in the old file at which the goroutine stops copying
	done   chan error // delivers the goroutine's result; nil if no compaction is in progress
}

func (f *file) close() {
	if f.f != nil {
		_ = f.f.Close()
		f.f = nil
	}
}

// end finishes any compaction that is in progress, and closes the file.
func (f *file) end() {
	if f.done != nil {
		_ = f.finishCompaction()
	}
	f.close()
}

// append writes one line. When the disk is full, append writes only lines that record changes, such as the deletions
// that free up space, and only until the file reaches its maximum size.
func (f *file) append(line client.AuditLine) error {
	// Avoid json.Marshal, because its HTML escaping could make a line longer than maxLine.
	data, err := request.EncodeJSON(line)
	if err != nil {
		return err
	}

	length := int64(len(data))
	isChange := kindOf(data) == change
	if !isChange {
		if err := f.space(length); err != nil {
			return err
		}
	}

	if f.f == nil {
		if err := f.open(); err != nil {
			return err
		}
	}

	if err := f.makeRoom(length); err != nil {
		writeAnyway := isChange && f.size+length <= f.max
		if !writeAnyway {
			return err
		}
	}

	n, err := f.f.Write(append(data, '\n'))
	f.size += int64(n)
	if err != nil {
		// Part of the line may have been written. Close the file, so that the next open ends the partial line with a
		// newline.
		f.close()
	}

	return err
}

// open opens the file for appending, and creates it if necessary.
func (f *file) open() error {
	opened, err := os.OpenFile(f.path, os.O_APPEND|os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}

	size, err := terminateLastLine(opened)
	if err != nil {
		return errors.Join(err, opened.Close())
	}

	f.f = opened
	f.size = size
	return nil
}

// terminateLastLine appends a newline if a crash or a full disk has left the last line incomplete. It returns the
// file's new size.
func terminateLastLine(f *os.File) (int64, error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil || size == 0 {
		return 0, err
	}

	last := make([]byte, 1)
	if _, err := f.ReadAt(last, size-1); err != nil {
		return 0, err
	}
	if last[0] == '\n' {
		return size, nil
	}

	_, err = f.WriteString("\n")
	return size + 1, err
}

// kind classifies a line as a change, a refusal or a pull. Each kind has its own share of the file, so that a flood of
// one kind can't push out the others.
type kind int

const (
	change kind = iota
	refusal
	pull
	kinds // the number of kinds
)

// kindNames holds the name by which client.AuditRequest.Only selects each kind.
var kindNames = [kinds]string{"changes", "refusals", "pulls"}

// kindOf classifies an encoded line without parsing it. Text that a client controls can't cause a false match, because
// JSON escapes the quotes inside strings.
func kindOf(line []byte) kind {
	switch {
	case bytes.Contains(line, []byte(`"status":4`)), bytes.Contains(line, []byte(`"status":5`)):
		return refusal
	case bytes.Contains(line, []byte(`"action":"GET `)), bytes.Contains(line, []byte(`"action":"HEAD `)):
		return pull
	}
	return change
}

// scan calls visit for each complete line between two byte offsets, and stops at the first error. The line is passed
// without its newline, and is valid only during the call. visit may append the newline again.
func (f *file) scan(from, to int64, visit func(line []byte) error) error {
	r, err := os.Open(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()

	// from may be in the middle of a line, so skip everything up to the first newline. Starting one byte early ensures
	// that a line that begins exactly at from is kept.
	start := max(from-1, 0)
	skipping := from > 0
	lines := bufio.NewReaderSize(io.NewSectionReader(r, start, to-start), maxLine)

	for {
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			// No valid line is this long, so this part of the file is corrupt.
			skipping = true
		case errors.Is(err, io.EOF):
			// Any bytes after the last newline belong to a line that is still being written.
			return nil
		case err != nil:
			return err
		case skipping:
			skipping = false
		default:
			if err := visit(line[:len(line)-1]); err != nil {
				return err
			}
		}
	}
}
