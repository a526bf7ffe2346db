package apply

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

const maxSecret = 64 << 10

// secret is the path of a file with a secret.
type secret string

// read returns the content of the file, or "" for an empty path. A relative path begins in dir.
func (s secret) read(dir string) (string, error) {
	path := string(s)
	if path == "" {
		return "", nil
	} else if strings.Contains(path, "://") {
		return "", errURLForPath
	} else if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxSecret+1))
	if len(data) > maxSecret {
		return "", fmt.Errorf("%s is too large for a secret", path)
	}
	return string(data), err
}

// line returns the first line of the file.
func (s secret) line(dir string) (string, error) {
	text, err := s.read(dir)
	text, _, _ = strings.Cut(text, "\n")
	return strings.TrimRight(text, "\r"), err
}

var errURLForPath = errors.New("want the path of a file, not a URL; put the URL into a file")

// ReadHeaders reads a file with lines of NAME: VALUE. It returns no headers for an empty path.
func ReadHeaders(path string) (map[string]string, error) { return secret(path).headers("") }

func (s secret) headers(dir string) (map[string]string, error) {
	headers := map[string]string{}
	text, err := s.read(dir)
	for n, line := range strings.Split(text, "\n") {
		name, value, ok := strings.Cut(line, ":")
		if ok {
			headers[strings.TrimSpace(name)] = strings.TrimSpace(value)
		} else if strings.TrimSpace(line) != "" {
			return nil, fmt.Errorf("%s, line %d: want NAME: VALUE", s, n+1)
		}
	}
	return headers, err
}
