package cafile

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"pier/internal/textfile"
)

const (
	beginMarker = "-----BEGIN"
	endMarker   = "-----END"
)

// ErrNoBlock means that a text isn't PEM at all.
var ErrNoBlock = errors.New("no PEM block was found")

// A Block is a PEM block.
type Block struct {
	*pem.Block
	// Line is the number of the block's first line, from 1.
	Line int
}

// Errorf returns an error that names the block's line.
func (b Block) Errorf(format string, args ...any) error {
	return lineError(b.Line, fmt.Errorf(format, args...))
}

func lineError(line int, err error) error { return fmt.Errorf("line %d: %w", line, err) }

// IsPrivate reports whether the block holds a private key.
func (b Block) IsPrivate() bool { return strings.Contains(b.Type, "PRIVATE") }

var (
	errNoEnd       = errors.New("this PEM block has no END line; it is truncated, so replace or remove it")
	errNoBeginning = errors.New("this PEM block has no BEGIN line; it is truncated, so replace or remove it")
	errMalformed   = errors.New("this PEM block is malformed; replace or remove it")
	errSharedLine  = errors.New("the BEGIN and END of a PEM block must each have a line of their own")
)

// Blocks returns the PEM blocks in a text. It ignores indentation, byte order marks, and the comments between blocks.
// It returns ErrNoBlock if there is no block. If it can't read a block, the error names the line without quoting it,
// and the result still has all other blocks.
func Blocks(text string) ([]Block, error) {
	var scanner blockScanner

	number := 0
	for line := range strings.Lines(text) {
		number++
		scanner.add(number, textfile.Trim(line))
	}
	scanner.abandon()

	if len(scanner.blocks) == 0 && scanner.err == nil {
		return nil, ErrNoBlock
	}
	return scanner.blocks, scanner.err
}

// blockScanner hands pem.Decode one block at a time, because that function silently skips the blocks that it can't
// read.
type blockScanner struct {
	blocks []Block
	// err is the first error.
	err error

	// start is the line on which the current block has begun, or 0 between blocks.
	start int
	lines []string
}

func (s *blockScanner) add(number int, line string) {
	markers := strings.Count(line, beginMarker) + strings.Count(line, endMarker)

	switch {
	case markers == 0 && s.start == 0:
		// The line is a comment.
	case markers == 0:
		s.lines = append(s.lines, line)
	case markers == 1 && strings.HasPrefix(line, beginMarker):
		s.abandon()
		s.start = number
		s.lines = []string{line}
	case markers == 1 && strings.HasPrefix(line, endMarker):
		s.finish(number, line)
	case s.start == 0 && line[0] == '#':
		// Someone has commented a block out.
	default:
		s.fail(number, errSharedLine)
		s.start = 0
	}
}

func (s *blockScanner) finish(number int, lastLine string) {
	if s.start == 0 {
		s.fail(number, errNoBeginning)
		return
	}

	block, _ := pem.Decode([]byte(strings.Join(append(s.lines, lastLine), "\n")))
	if block == nil {
		s.fail(s.start, errMalformed)
	} else {
		s.blocks = append(s.blocks, Block{Block: block, Line: s.start})
	}
	s.start = 0
}

// abandon reports a block that is still open.
func (s *blockScanner) abandon() {
	if s.start != 0 {
		s.fail(s.start, errNoEnd)
	}
}

func (s *blockScanner) fail(line int, err error) { s.err = cmp.Or(s.err, lineError(line, err)) }

// Format returns the blocks as PEM text without comments, in the form that every other program reads.
func Format(blocks []Block) string {
	var text strings.Builder
	for _, block := range blocks {
		text.Write(pem.EncodeToMemory(block.Block))
	}

	return text.String()
}
