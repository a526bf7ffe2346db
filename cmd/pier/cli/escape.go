package cli

import (
	"io"
	"os"
	"slices"
	"unicode"

	"golang.org/x/term"

	"pier/internal/display"
)

// escapeStripper is a writer that makes control characters harmless. Commands print text from servers that may be
// hostile, and such text must not be able to control the user's terminal. JSON and YAML keep their values, because the
// characters are written as the escapes of those formats.
type escapeStripper struct {
	to io.Writer
	// keepsDirection lets through the characters that change the direction of text.
	keepsDirection bool
}

// Write escapes the control characters in b and writes the result. It returns the error of the underlying writer.
func (s escapeStripper) Write(b []byte) (int, error) {
	if !slices.ContainsFunc(b, needsCheck) {
		return s.to.Write(b)
	}

	_, err := io.WriteString(s.to, display.Escape(string(b), s.keeps))
	return len(b), err
}

// needsCheck is false for ordinary ASCII. That shortcut matters, because a node's whole request log passes through.
func needsCheck(c byte) bool { return (c < ' ' && c != '\n') || c > '~' }

func (s escapeStripper) keeps(r rune) bool {
	return isLayout(r) || (s.keepsDirection && !unicode.IsControl(r))
}

func isLayout(r rune) bool { return r == '\n' || r == '\t' }

// StripEscapes returns a writer that passes text on to w without the control characters that a terminal would obey.
func StripEscapes(w io.Writer) io.Writer { return escapeStripper{to: w} }

// ForDocument returns a writer for a document that has no escapes of its own, such as a README. Unless w leads to a
// terminal, the document keeps the characters that change the direction of text.
func ForDocument(w io.Writer) io.Writer {
	stripper, ok := w.(escapeStripper)
	if !ok {
		return w
	}

	file, isFile := stripper.to.(*os.File)
	stripper.keepsDirection = !isFile || !term.IsTerminal(int(file.Fd()))
	return stripper
}

// CleanLine escapes control characters, and replaces newlines and tabs with spaces, so that untrusted text can't pose
// as another row or column.
func CleanLine(text string) string { return display.Line(display.Escape(text, isLayout)) }

// terminalBehind returns the terminal that a writer from StripEscapes protects, and its width. The caller must clean
// whatever it writes there. If there is no terminal, or its width is unknown, terminalBehind returns w and 0.
func terminalBehind(w io.Writer) (io.Writer, int) {
	stripper, _ := w.(escapeStripper)
	if file, ok := stripper.to.(*os.File); ok {
		if width, _, _ := term.GetSize(int(file.Fd())); width > 0 {
			return file, width
		}
	}
	return w, 0
}
