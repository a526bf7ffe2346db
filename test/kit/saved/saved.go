// Package saved writes a text in the forms in which people save files, for tests that compare each form with the clean
// one.
package saved

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// A Form is one way to save a text.
type Form struct {
	// Name is also usable as part of a file's, user's or repository's name.
	Name string
	Data []byte
}

// Forms returns the text, which has LF line endings, in every form that Pier must read alike. The first is the clean
// one.
func Forms(text string) []Form {
	body := strings.TrimSuffix(text, "\n")
	windows := strings.ReplaceAll(body+"\n", "\n", "\r\n")

	return []Form{
		{"clean", []byte(body + "\n")},
		{"no-final-newline", []byte(body)},
		{"crlf", []byte(windows)},
		{"bom", []byte("\ufeff" + windows)},
		{"utf16le", encodeUTF16(binary.LittleEndian, windows)},
		{"utf16be", encodeUTF16(binary.BigEndian, windows)},
		{"final-blank-lines", []byte(body + "\n\n\n")},
		{"final-spaces", []byte(body + "  \n  \n")},
	}
}

// File writes the form to a private temporary file with the given name, and returns its path.
func (f Form) File(t testing.TB, name string) string {
	t.Helper()

	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, f.Data, 0o600); err != nil {
		t.Fatalf("save the form %s: %v", f.Name, err)
	}

	return path
}

func encodeUTF16(order binary.AppendByteOrder, text string) []byte {
	var data []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		data = order.AppendUint16(data, unit)
	}

	return data
}
