package textfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
)

// MaxSecret is the maximum size of a secret, in bytes.
const MaxSecret = 64 << 10

// ErrEmpty means that a file has no secret where one is expected.
var ErrEmpty = errors.New("the secret is empty; put it on the first line")

var (
	errNotText = errors.New("this isn't UTF-8 text; save the file with the encoding UTF-8")
	errControl = errors.New("the secret contains an invisible or damaged character; type it again, and save it as UTF-8")
)

// Secret returns the password, token or secret URL on the first line of r, as Trim leaves it. It doesn't wait for more
// than that line, so r may be a terminal. It returns ErrEmpty, or fails if the line is too long, or isn't UTF-8 text
// without control characters. Errors call the input name, and never quote it.
func Secret(name string, r io.Reader) (string, error) {
	line, err := bufio.NewReader(io.LimitReader(NewReader(r), MaxSecret+1)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read %s: %w", name, err)
	}
	if len(line) > MaxSecret {
		return "", fmt.Errorf("%s is too large for a secret; check that it is the right file", name)
	}

	return File{Name: name, Text: line}.Secret()
}

// ReadSecret is like Secret, for the file at path. It wraps the errors of os.Open.
func ReadSecret(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()

	return Secret(path, f)
}

// Secret returns the whole file as one secret, which may have many lines, as Google's JSON keys do. Otherwise, it is
// like the function Secret.
func (f File) Secret() (string, error) {
	for i, line := range strings.Split(f.Text, "\n") {
		if _, err := CleanSecret(line); err != nil {
			return "", f.Errorf(i+1, "%w", err)
		}
	}

	secret := Trim(f.Text)
	if secret == "" {
		return "", f.Errorf(1, "%w", ErrEmpty)
	}
	return secret, nil
}

// CleanSecret returns a secret that has arrived as a value rather than as a file, as File.Secret would read it from a
// file. The result may be empty.
func CleanSecret(text string) (string, error) {
	secret := Trim(strings.ReplaceAll(text, "\r\n", "\n"))

	switch {
	case !isText(secret):
		return "", errNotText
	case strings.ContainsFunc(secret, isInvisible):
		return "", errControl
	}
	return secret, nil
}

// strayCharacters are never typed on purpose: the byte order mark, the zero-width space and the word joiner, which come
// along with copied text, and the replacement character, which stands for damaged text.
const strayCharacters = "\ufeff\u200b\u2060\ufffd"

func isInvisible(r rune) bool {
	return strings.ContainsRune(strayCharacters, r) || (unicode.IsControl(r) && r != '\t' && r != '\n')
}
