package main

import (
	"bytes"
	"io"
	"unicode"
)

// escapeStripper replaces control characters by question marks. The text may come from an untrusted server, which
// must not control the terminal.
type escapeStripper struct{ to io.Writer }

func (s escapeStripper) Write(b []byte) (int, error) {
	if bytes.IndexFunc(b, isControl) < 0 {
		return s.to.Write(b)
	}
	_, err := s.to.Write(bytes.Map(func(r rune) rune {
		if isControl(r) {
			return '?'
		}
		return r
	}, b))
	return len(b), err
}

// isControl reports whether a terminal interprets r, which includes marks that change the direction of text.
func isControl(r rune) bool {
	if ' ' <= r && r <= '~' { // fast path for printable ASCII, such as the request log
		return false
	}
	return unicode.IsControl(r) && r != '\n' && r != '\t' || unicode.Is(unicode.Bidi_Control, r)
}
