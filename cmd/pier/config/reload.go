package config

import (
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// Reload returns what Load would return at the next start. flags and environment are those that c was loaded with.
func (c Config) Reload(flags *pflag.FlagSet, environment []string) (Config, error) {
	// A pipe, as in --config /dev/stdin, can be read only once.
	info, err := os.Stat(c.file)
	if err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0 {
		return c, nil
	}

	return Load(flags, environment)
}

var (
	// quotedValue matches the ways in which this package and the YAML parser quote their input.
	quotedValue = regexp.MustCompile(`"(\\.|[^"\\])*"|\B'[^' ]+'\B|` + "!!\\w+ (?s:`.*`)")
	// plainPath matches values that are too short for a key, or are file names with an extension.
	plainPath = regexp.MustCompile(`^(.{0,15}|[\w./-]+\.\w+)$`)
)

// Redact returns the text of an error about these settings in one line, for readers who may not see the configuration
// file. No valid setting is a secret, but an invalid one may be a URL with a password, or a key instead of its path.
func (c Config) Redact(err error) string {
	text := err.Error()

	for name, value := range map[string]string{
		"cluster-secret-file":  c.ClusterSecretFile,
		"tls-cert":             c.Access.TLSCert,
		"tls-key":              c.Access.TLSKey,
		"blob-source":          c.BlobSource,
		"blob-source-identity": c.BlobSourceKey,
	} {
		_, statErr := os.Lstat(value)
		if statErr != nil && !plainPath.MatchString(value) {
			text = strings.ReplaceAll(text, value, "<"+name+">")
		}
	}

	text = quotedValue.ReplaceAllString(text, `"…"`)
	return strings.NewReplacer(":\n  ", ": ", "\n", "; ").Replace(text)
}
