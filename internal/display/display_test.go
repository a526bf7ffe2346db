package display

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"
)

func keepNothing(rune) bool { return false }

func TestEveryScriptIsKept(t *testing.T) {
	for _, text := range []string{
		"résumé", "設計\u3000書", "שרת\u200f (v2)", "می\u200cخواهم\u061c", "क्\u200dष", "👩\u200d💻", `"a\b"`,
	} {
		if line, escaped := Line(text), Escape(text, keepNothing); line != text || escaped != text {
			t.Errorf("%q becomes the line %q and is escaped as %q, want no change", text, line, escaped)
		}
	}
}

func TestUnsafeCharactersAreReplaced(t *testing.T) {
	const text = "a\x1b\u009b\u202e\u2067\u2028\nb"

	if got, want := Line(text), "a      b"; got != want {
		t.Errorf("Line(%q) = %q, want %q", text, got, want)
	}
	if got, want := Escape(text, keepNothing), `a\u001b\u009b\u202e\u2067\u2028\u000ab`; got != want {
		t.Errorf("Escape(%q) = %q, want %q", text, got, want)
	}
}

func FuzzDisplay(f *testing.F) {
	f.Add("設計書\\\u202e\x7f", uint8(4))

	f.Fuzz(func(t *testing.T, text string, limit uint8) {
		line := Line(text)
		if !utf8.ValidString(line) || strings.ContainsFunc(line+Escape(text, keepNothing), IsUnsafe) {
			t.Errorf("Line or Escape leaves unsafe characters in %q", text)
		}

		short := Truncate(line, int(limit))
		lost := min(len(line), int(limit)) - len(short)
		if !utf8.ValidString(short) || !strings.HasPrefix(line, short) || lost < 0 || lost >= utf8.UTFMax {
			t.Errorf("Truncate(%q, %d) = %q, want the longest valid prefix that fits", line, limit, short)
		}

		var decoded string
		encoded, _ := json.Marshal(text)
		err := json.Unmarshal([]byte(Escape(string(encoded), keepNothing)), &decoded)
		if err != nil || (decoded != text && utf8.ValidString(text)) {
			t.Errorf("the escaped JSON of %q has the value %q (error %v), want the same text", text, decoded, err)
		}
	})
}
