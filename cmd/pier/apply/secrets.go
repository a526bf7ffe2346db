package apply

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// maxSecretSize is the maximum size of a secret file, in bytes.
const maxSecretSize = 64 << 10

// SecretFile is the path of a file that contains a secret. The YAML file holds only such paths, never the secrets.
type SecretFile string

// read returns the contents of the file, or "" if the path is empty.
func (s SecretFile) read(locate locator) (string, error) {
	path := string(s)
	if path == "" {
		return "", nil
	}
	if strings.Contains(path, "://") {
		return "", errURLForPath
	}

	path, err := locate(path)
	if err != nil {
		return "", err
	}

	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()

	data, err := io.ReadAll(io.LimitReader(f, maxSecretSize+1))
	if len(data) > maxSecretSize {
		return "", fmt.Errorf("%s is too large for a secret", path)
	}

	return string(data), err
}

// keepsSecret reports whether a change leaves a secret as the cluster has it, because its file doesn't exist. That
// lets users edit an export without its secret files. The caller must check that the secret's server is the same.
func (p *planner) keepsSecret(c *Change, file SecretFile) bool {
	if c.Action != actionChange || p.SendSecrets {
		return false
	}
	if _, err := file.read(p.locateSecret); !errors.Is(err, fs.ErrNotExist) {
		return false
	}

	p.Warn(fmt.Sprintf("%s doesn't exist, so %s %s keeps the stored value", file, c.Kind, c.Name))
	return true
}

// line returns the first line of the file, without its line ending.
func (s SecretFile) line(locate locator) (string, error) {
	text, err := s.read(locate)
	if err != nil {
		return "", err
	}

	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimRight(line, "\r"), nil
}

// registryPassword returns the file's contents as ReadRegistryPassword does.
func (s SecretFile) registryPassword(locate locator) (string, error) {
	text, err := s.read(locate)
	if err != nil {
		return "", err
	}
	return ReadRegistryPassword(strings.NewReader(text))
}

// ReadRegistryPassword reads the password for another registry, and removes the line endings after it. The password may
// have many lines, as Google's JSON keys do. It fails if the input can't be read, or is larger than 64 KiB.
func ReadRegistryPassword(in io.Reader) (string, error) {
	data, err := io.ReadAll(io.LimitReader(in, maxSecretSize+1))
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	if len(data) > maxSecretSize {
		return "", errors.New("the password is larger than 64 KiB; check that you named the right file")
	}

	return strings.TrimRight(string(data), "\r\n"), nil
}

var errURLForPath = errors.New("want the path of a file, not a URL; put the URL into a file")

// ReadHeaders reads HTTP headers from a file with one "NAME: VALUE" on each line. An empty path yields an empty map.
// ReadHeaders fails if the file can't be read, is larger than 64 KiB, or contains a line in another format.
func ReadHeaders(path string) (map[string]string, error) {
	return SecretFile(path).headers(anywhere)
}

// headers is like ReadHeaders, for the file that locate finds.
func (s SecretFile) headers(locate locator) (map[string]string, error) {
	text, err := s.read(locate)
	if err != nil {
		return nil, err
	}

	headers := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}

		name, value, ok := strings.Cut(line, ":")
		if !ok {
			return nil, fmt.Errorf("%s, line %d: want NAME: VALUE", s, i+1)
		}

		name = strings.TrimSpace(name)
		if _, isRepeated := headers[name]; isRepeated {
			return nil, fmt.Errorf("%s, line %d: the header appears twice; join its values with a comma", s, i+1)
		}
		headers[name] = strings.TrimSpace(value)
	}

	return headers, nil
}
