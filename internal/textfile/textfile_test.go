package textfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"pier/test/kit/saved"
)

func entriesOf(f File) ([]Entry, error) {
	var entries []Entry
	for entry, err := range f.Entries() {
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}

	return entries, nil
}

func TestEveryFormOfAListHasTheSameEntries(t *testing.T) {
	want := []Entry{{2, "résumé"}, {4, "設計書 🚢"}, {5, "joined"}}

	for _, form := range saved.Forms("# A comment\nrésumé\n\n  設計書 🚢\n\ufeffjoined\n") {
		f, err := Read(form.File(t, "list"), 100)
		if err != nil {
			t.Fatalf("read the form %s: %v", form.Name, err)
		}
		if got, err := entriesOf(f); err != nil || !slices.Equal(got, want) {
			t.Errorf("entries of the form %s = %v, %v, want %v", form.Name, got, err, want)
		}
	}
}

func TestOtherEncodingsAreNamedWithTheirLine(t *testing.T) {
	for text, want := range map[string]string{
		"a\nr\xe9sum\xe9\n": "list, line 2: this isn't UTF-8",
		"a\x00b\x00\n\x00":  "list, line 1: this isn't UTF-8",
	} {
		f := File{Name: "list", Text: text}
		_, entriesErr := entriesOf(f)
		for _, err := range []error{f.Check(), entriesErr} {
			if err == nil || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("error for %q = %v, want %q", text, err, want)
			}
		}
	}

	if _, err := entriesOf(File{Text: "# Ren\xe9\na\n"}); err != nil {
		t.Errorf("a comment in Latin-1 was refused: %v", err)
	}
}

func TestReadStopsAtItsLimit(t *testing.T) {
	if _, err := ReadArgument("-", strings.NewReader("\ufeff1\r\n2\r\n"), 4); err != nil {
		t.Errorf("a text at the limit was refused: %v", err)
	}

	_, err := ReadArgument("-", strings.NewReader("12345"), 4)
	if err == nil || !strings.Contains(err.Error(), "standard input is larger than the limit of 4 B") {
		t.Errorf("error above the limit = %v, want one that names the input and the limit", err)
	}

	if _, err := ReadArgument(t.TempDir()+"/missing", nil, 4); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error for a missing file = %v, want fs.ErrNotExist", err)
	}
}

func TestEveryFormOfASecretIsTheSameSecret(t *testing.T) {
	const password, key = "correct hörse", "{\n\t\"type\": \"service_account\"\n}"

	for _, form := range slices.Concat(saved.Forms(password), saved.Forms(password+" \nuser: root")) {
		if got, err := ReadSecret(form.File(t, "secret")); err != nil || got != password {
			t.Errorf("secret in the form %s = %q, %v, want %q", form.Name, got, err, password)
		}
	}

	for _, form := range saved.Forms(key) {
		f, _ := ReadFrom("key", bytes.NewReader(form.Data), MaxSecret)
		if got, err := f.Secret(); err != nil || got != key {
			t.Errorf("key in the form %s = %q, %v, want %q", form.Name, got, err, key)
		}
	}
}

func TestSecretDoesNotWaitForASecondLine(t *testing.T) {
	terminal := io.MultiReader(strings.NewReader("secret\n"), iotest.ErrReader(errors.New("read too far")))
	if got, err := Secret("terminal", terminal); err != nil || got != "secret" {
		t.Errorf("Secret = %q, %v, want the first line", got, err)
	}
}

func TestUnusableSecretsAreRefusedWithoutBeingQuoted(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "line 1: the secret is empty",
		" \nhunter2":                         "line 1: the secret is empty",
		"hunter2\u200b":                      "line 1: the secret contains an invisible",
		"\xff\xfea\x00\n":                    "line 1: the secret contains an invisible or damaged",
		"hunter2\xe9":                        "line 1: this isn't UTF-8",
		"h\x00u\x00":                         "line 1: this isn't UTF-8",
		"hunter2\rsecond":                    "line 1: the secret contains an invisible",
		"\x1b[200~hunter2":                   "line 1: the secret contains an invisible",
		strings.Repeat("hunter2", MaxSecret): "too large",
	} {
		_, err := Secret("file", strings.NewReader(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("error for %.20q = %v, want %q without the secret", text, err, want)
		}
	}
}

func FuzzSecret(f *testing.F) {
	for _, form := range saved.Forms("correct hörse\n# second") {
		f.Add(form.Data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		file, _ := ReadFrom("file", bytes.NewReader(data), MaxSecret)
		entries, _ := entriesOf(file)
		for _, entry := range entries {
			if !utf8.ValidString(entry.Text) || entry.Text != strings.TrimSpace(entry.Text) {
				t.Errorf("the entry %q isn't trimmed text", entry.Text)
			}
		}

		secret, err := Secret("file", bytes.NewReader(data))
		if err != nil || len(secret) > MaxSecret/2 {
			return
		}

		for _, form := range saved.Forms(secret) {
			if got, err := Secret("file", bytes.NewReader(form.Data)); err != nil || got != secret {
				t.Errorf("%q in the form %s = %q, %v, want it unchanged", secret, form.Name, got, err)
			}
		}
	})
}
