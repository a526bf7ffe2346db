// Package display prepares untrusted text for people to read. It keeps every script intact, and changes only the
// characters that could control a terminal or disguise the text around them. Start with IsUnsafe.
package display

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsUnsafe reports whether r is a control character, a line or paragraph separator, or one for which Reorders is true.
// Joiners and direction marks are safe: scripts such as Persian and Hebrew need them, and they affect their neighbors
// no more than a letter does.
func IsUnsafe(r rune) bool {
	return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || Reorders(r)
}

// Reorders reports whether r begins or ends one of the embeddings, overrides and isolates of Unicode's bidirectional
// algorithm (UAX #9). They can make a name that ends with "fdp.exe" look as if it ended with "exe.pdf".
func Reorders(r rune) bool {
	return ('\u202a' <= r && r <= '\u202e') || ('\u2066' <= r && r <= '\u2069')
}

// Line replaces unsafe characters with spaces, and invalid UTF-8 with U+FFFD.
func Line(text string) string {
	return strings.Map(func(r rune) rune {
		if IsUnsafe(r) {
			return ' '
		}
		return r
	}, text)
}

// Escape writes the unsafe characters that keep doesn't accept in the form \u202e. Inside the double quotes of JSON
// and YAML, that form has the same value. All other bytes stay as they are.
func Escape(text string, keep func(rune) bool) string {
	var escaped strings.Builder

	copied := 0
	for i, r := range text {
		if IsUnsafe(r) && !keep(r) {
			fmt.Fprintf(&escaped, `%s\u%04x`, text[copied:i], r)
			copied = i + utf8.RuneLen(r)
		}
	}

	return escaped.String() + text[copied:]
}

// Truncate returns at most limit bytes from the beginning of text, without splitting a character.
func Truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}

	end := 0
	for start := range text {
		if start > limit {
			break
		}
		end = start
	}
	return text[:end]
}
