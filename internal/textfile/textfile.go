// Package textfile reads the text that people hand to Pier, so that a file gives the same result however it was saved:
// with a byte order mark, in UTF-16, or with CRLF line endings. Start with Read. Secret reads passwords and tokens.
package textfile

import (
	"fmt"
	"io"
	"iter"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"pier/internal/units"
)

// StandardInput is the name of the File that ReadArgument returns for the argument "-".
const StandardInput = "standard input"

const byteOrderMark = '\ufeff'

// NewReader returns a reader of the text in r. It removes a byte order mark, and converts to UTF-8 if that mark stands
// for UTF-16. All other bytes pass unchanged. Prefer Read unless the text is too large for memory.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, textunicode.BOMOverride(transform.Nop))
}

// A File is the decoded content of a file, with LF line endings.
type File struct {
	// Name is what error messages call the file.
	Name string
	Text string
}

// Read reads the file at path. It fails if the text has more than limit bytes, and wraps the errors of os.Open.
func Read(path string, limit int64) (File, error) {
	f, err := os.Open(path)
	if err != nil {
		return File{}, err
	}
	defer func() { _ = f.Close() }()

	return ReadFrom(path, f, limit)
}

// ReadArgument is like Read, for a command-line argument in which "-" stands for stdin.
func ReadArgument(path string, stdin io.Reader, limit int64) (File, error) {
	if path == "-" {
		return ReadFrom(StandardInput, stdin, limit)
	}
	return Read(path, limit)
}

// ReadFrom is like Read, for a stream that error messages call name.
func ReadFrom(name string, r io.Reader, limit int64) (File, error) {
	// The limit applies to the result, which may have only half of the bytes that are read.
	var raw strings.Builder
	if _, err := io.Copy(&raw, io.LimitReader(NewReader(r), 2*limit+1)); err != nil {
		return File{}, fmt.Errorf("read %s: %w", name, err)
	}

	text := strings.ReplaceAll(raw.String(), "\r\n", "\n")
	if int64(len(text)) > limit {
		return File{}, fmt.Errorf("%s is larger than the limit of %s", name, units.FormatSize(limit))
	}

	return File{Name: name, Text: text}, nil
}

// Errorf returns an error that names the file and one of its lines. Lines count from 1.
func (f File) Errorf(line int, format string, args ...any) error {
	return fmt.Errorf("%s, line %d: %w", f.Name, line, fmt.Errorf(format, args...))
}

// Check fails if the file is binary, or in an encoding that has no byte order mark to tell it from UTF-8.
func (f File) Check() error {
	number := 0
	for line := range strings.Lines(f.Text) {
		number++
		if !isText(line) {
			return f.Errorf(number, "%w", errNotText)
		}
	}

	return nil
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.Contains(s, "\x00") }

// An Entry is a line of a list.
type Entry struct {
	// Line is the number of the line, from 1.
	Line int
	Text string
}

// Entries returns the trimmed lines of a list, without blank lines and lines that begin with #. It ends with an error
// at the first entry that isn't UTF-8 text. Comments may be in any encoding.
func (f File) Entries() iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		number := 0
		for line := range strings.Lines(f.Text) {
			number++
			line = Trim(line)
			if line == "" || line[0] == '#' {
				continue
			}

			if !isText(line) {
				yield(Entry{}, f.Errorf(number, "%w", errNotText))
				return
			}
			if !yield(Entry{Line: number, Text: line}, nil) {
				return
			}
		}
	}
}

// Trim removes white space from both ends of s. It also removes byte order marks, which end up inside a text when
// files are joined with cat, or copied into a variable.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == byteOrderMark })
}
