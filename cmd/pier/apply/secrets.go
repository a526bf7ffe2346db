package apply

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/net/http/httpguts"

	"pier/internal/textfile"
)

// SecretFile is the path of a file that contains a secret. The YAML file holds only such paths, never the secrets.
type SecretFile string

var errURLForPath = errors.New("want the path of a file, not a URL; put the URL into a file")

// read finds the file, and returns what parse makes of it. It returns the zero value if the path is empty.
func (s SecretFile) read[T any](locate locator, parse func(path string) (T, error)) (none T, _ error) {
	if s == "" {
		return none, nil
	}
	if strings.Contains(string(s), "://") {
		return none, errURLForPath
	}

	path, err := locate(string(s))
	if err != nil {
		return none, err
	}
	return parse(path)
}

// keepsSecret reports whether a change leaves a secret as the cluster has it, because its file doesn't exist. That
// lets users edit an export without its secret files. The caller must check that the secret's server is the same.
func (p *planner) keepsSecret(c *Change, file SecretFile) bool {
	if c.Action != actionChange || p.SendSecrets {
		return false
	}
	if _, err := file.read(p.locateSecret, os.Stat); !errors.Is(err, fs.ErrNotExist) {
		return false
	}

	p.Warn(fmt.Sprintf("%s doesn't exist, so %s %s keeps the stored value", file, c.Kind, c.Name))
	return true
}

// line returns the secret on the first line of the file.
func (s SecretFile) line(locate locator) (string, error) {
	return s.read(locate, textfile.ReadSecret)
}

// optionalLine is like line, but returns "" for a file that has nothing but white space. An export can't tell
// whether a provider has a secret, so it may name a file that has to stay empty.
func (s SecretFile) optionalLine(locate locator) (string, error) {
	if _, err := s.registryPassword(locate); errors.Is(err, textfile.ErrEmpty) {
		return "", nil
	}
	return s.line(locate)
}

// registryPassword returns all lines of the file as one secret.
func (s SecretFile) registryPassword(locate locator) (string, error) {
	return s.read(locate, func(path string) (string, error) {
		file, err := textfile.Read(path, textfile.MaxSecret)
		if err != nil {
			return "", err
		}
		return file.Secret()
	})
}

// ReadHeaders reads HTTP headers from a file with one "NAME: VALUE" on each line, and comments that begin with #. An
// empty path yields an empty map. ReadHeaders fails if the file can't be read, is larger than 64 KiB, or contains a
// line in another format.
func ReadHeaders(path string) (map[string]string, error) {
	return SecretFile(path).headers(anywhere)
}

// headers is like ReadHeaders, for the file that locate finds.
func (s SecretFile) headers(locate locator) (map[string]string, error) {
	file, err := s.read(locate, func(path string) (textfile.File, error) {
		return textfile.Read(path, textfile.MaxSecret)
	})
	if err != nil {
		return nil, err
	}
	return parseHeaders(file)
}

func parseHeaders(file textfile.File) (map[string]string, error) {
	headers := map[string]string{}
	seen := map[string]bool{}

	for entry, err := range file.Entries() {
		if err != nil {
			return nil, err
		}

		name, value, hasColon := strings.Cut(entry.Text, ":")
		name, value = textfile.Trim(name), textfile.Trim(value)
		if !hasColon || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, file.Errorf(entry.Line, "want NAME: VALUE")
		}

		if seen[strings.ToLower(name)] {
			return nil, file.Errorf(entry.Line, "the header appears twice; join its values with a comma")
		}
		seen[strings.ToLower(name)] = true
		headers[name] = value
	}

	return headers, nil
}
