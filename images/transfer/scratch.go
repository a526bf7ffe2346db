package transfer

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
)

// scratchFile holds the JSON values that an export needs later, so that they take no memory in the meantime. It is safe
// for concurrent use.
type scratchFile struct {
	file *os.File

	mu  sync.Mutex
	out listEncoder
}

func newScratchFile(dir string) (*scratchFile, error) {
	f, err := createUnlinked(dir)
	if err != nil {
		return nil, fmt.Errorf("create a temporary file in %s: %w", dir, err)
	}
	return &scratchFile{file: f, out: listEncoder{w: bufio.NewWriterSize(f, 64<<10)}}, nil
}

// createUnlinked creates a temporary file, and unlinks it at once, so that it disappears with the process.
func createUnlinked(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "pier-transfer-")
	if err != nil {
		return nil, err
	}

	if err := os.Remove(f.Name()); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// add appends the value that encode writes, and returns its location. The function may read earlier values, but must
// not call add. After one failure, all further calls fail too.
func (s *scratchFile) add(encode func(*listEncoder)) (entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	start := s.out.size
	s.out.needsComma = false

	encode(&s.out)
	s.out.check(s.out.w.Flush())
	return entry{offset: start, size: s.out.size - start}, s.out.err
}

func (s *scratchFile) open(at entry) io.Reader {
	return io.NewSectionReader(s.file, at.offset, at.size)
}

// decode reads a value, under the limits that apply to an import.
func (s *scratchFile) decode(at entry, decode func(*listDecoder) error) error {
	return decodeList(s.open(at), at.size, decode)
}

// listEncoder writes a large JSON value entry by entry. It keeps the first error, and then writes nothing more.
type listEncoder struct {
	w          *bufio.Writer
	size       int64
	needsComma bool
	err        error
}

// check records an error, which may be nil.
func (e *listEncoder) check(err error) {
	e.err = cmp.Or(e.err, err)
}

// Write appends text as it is.
func (e *listEncoder) Write(text []byte) (int, error) {
	if e.err != nil {
		return 0, e.err
	}

	n, err := e.w.Write(text)
	e.size += int64(n)
	e.check(err)
	return n, err
}

func (e *listEncoder) punctuate(mark byte) {
	_, _ = e.Write([]byte{mark})
	e.needsComma = mark == '}' || mark == ']'
}

func (e *listEncoder) beginValue() {
	if e.needsComma {
		e.punctuate(',')
	}
	e.needsComma = true
}

// value writes a small value in one piece.
func (e *listEncoder) value(v any) {
	text, err := json.Marshal(v)
	e.check(err)

	e.beginValue()
	_, _ = e.Write(text)
}

// encoded writes a value that is already JSON.
func (e *listEncoder) encoded(text io.Reader) {
	e.beginValue()
	_, err := io.Copy(e, text)
	e.check(err)
}

// key begins a member of an object, and returns e for writing the member's value.
func (e *listEncoder) key(name string) *listEncoder {
	e.value(name)
	e.punctuate(':')
	return e
}

func (e *listEncoder) object(members func()) {
	e.beginValue()
	e.punctuate('{')
	members()
	e.punctuate('}')
}

func (e *listEncoder) array(elements func()) {
	e.beginValue()
	e.punctuate('[')
	elements()
	e.punctuate(']')
}

func encodeSlice[T any](e *listEncoder, values []T) {
	e.array(func() {
		for _, v := range values {
			e.value(v)
		}
	})
}
