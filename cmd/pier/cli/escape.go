package cli

import (
	"bytes"
	"io"
	"unicode"
)

// escapeStripper is a writer that replaces control characters with question marks. Commands print text from servers
// that may be hostile, and such text must not be able to control the user's terminal.
type escapeStripper struct{ to io.Writer }

// Write replaces the control characters in b and writes the result. It returns the error of the underlying writer.
func (s escapeStripper) Write(b []byte) (int, error) {
	if bytes.IndexFunc(b, isControl) < 0 {
		return s.to.Write(b)
	}

	cleaned := bytes.Map(func(r rune) rune {
		if isControl(r) {
			return '?'
		}
		return r
	}, b)

	_, err := s.to.Write(cleaned)
	return len(b), err
}

// isControl reports whether a terminal would interpret r instead of displaying it. Unicode characters that change the
// direction of text count as control characters, but newlines and tabs don't.
func isControl(r rune) bool {
	// Printable ASCII is checked first for speed, because a node's whole request log passes through here.
	if ' ' <= r && r <= '~' {
		return false
	}
	if r == '\n' || r == '\t' {
		return false
	}

	return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

// StripEscapes returns a writer that passes text on to w without the control characters that a terminal would obey.
func StripEscapes(w io.Writer) io.Writer { return escapeStripper{w} }
