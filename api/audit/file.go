package audit

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"

	"pier/api/client"
	"pier/api/request"
)

const maxLine = 64 << 10

// file has the lines in the order of their numbers. One goroutine appends; others may read at the same time.
type file struct {
	path  string
	space func(n int64) error
	max   int64 // bytes; before the file reaches max, it is shortened to the newest max/4 bytes of each kind of line
	f     *os.File
	size  int64

	// While the file is shortened, a goroutine copies its newest lines to next, and then sends the result to done. The
	// field copied is the offset in f at which that copy ends.
	next   *os.File
	copied int64
	done   chan error
}

func (f *file) close() {
	if f.f != nil {
		_ = f.f.Close()
		f.f = nil
	}
}

// end waits until the file is shortened, if that is under way, and closes it.
func (f *file) end() {
	if f.done != nil {
		_ = f.finishCompaction()
	}
	f.close()
}

// append writes a line. On a full disk, it writes only changes, such as the deletions that free space, and only until
// the file has its maximum size.
func (f *file) append(l client.AuditLine) error {
	data, err := request.EncodeJSON(l) // without escapes that make a line longer than maxLine
	if err != nil {
		return err
	}
	isChange := kindOf(data) == change
	if err := f.space(int64(len(data))); err != nil && !isChange {
		return err
	}
	if f.f == nil {
		if err := f.open(); err != nil {
			return err
		}
	}
	if err := f.makeRoom(int64(len(data))); err != nil && (!isChange || f.size+int64(len(data)) > f.max) {
		return err
	}
	n, err := f.f.Write(append(data, '\n'))
	f.size += int64(n)
	if err != nil {
		f.close() // the next call of open ends the incomplete line
	}
	return err
}

// open continues the file. It ends a last line that a crash or a full disk left incomplete.
func (f *file) open() error {
	opened, err := os.OpenFile(f.path, os.O_APPEND|os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	size, err := opened.Seek(0, io.SeekEnd)
	last := []byte{'\n'}
	if err == nil && size > 0 {
		_, err = opened.ReadAt(last, size-1)
	}
	if err == nil && last[0] != '\n' {
		_, err = opened.Write([]byte{'\n'})
		size++
	}
	if err != nil {
		return errors.Join(err, opened.Close())
	}
	f.f, f.size = opened, size
	return nil
}

// kind is the kind of a line. Each kind has its own share of the file, so that a flood of one kind doesn't displace the
// others.
type kind int

const (
	change kind = iota
	refusal
	pull
	kinds
)

// kindNames are the names of the kinds in requests for lines.
var kindNames = [kinds]string{"changes", "refusals", "pulls"}

// kindOf returns the kind of an encoded line. JSON escapes quotes inside strings, so the text of a value can't match.
func kindOf(line []byte) kind {
	switch {
	case bytes.Contains(line, []byte(`"status":4`)), bytes.Contains(line, []byte(`"status":5`)):
		return refusal
	case bytes.Contains(line, []byte(`"action":"GET `)), bytes.Contains(line, []byte(`"action":"HEAD `)):
		return pull
	}
	return change
}

// scan calls visit for each complete line between two offsets. Visit may append to the line.
func (f *file) scan(from, to int64, visit func(line []byte) error) error {
	r, err := os.Open(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	start := max(from-1, 0)
	lines := bufio.NewReaderSize(io.NewSectionReader(r, start, to-start), maxLine)
	for partial := from > 0; ; { // the first bytes may be the end of an earlier line
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull): // damaged: no line is that long
			partial = true
			continue
		case errors.Is(err, io.EOF): // an incomplete line is still being written
			return nil
		case err == nil && !partial:
			err = visit(line[:len(line)-1])
		}
		if err != nil {
			return err
		}
		partial = false
	}
}
