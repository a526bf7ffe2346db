package repo

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// wideTrust has patterns for the commands and paths that make a machine, a shell or a build trust a CA for every host.
var wideTrust = []string{
	`add-trusted-cert`, `Import-Certificate`, `certutil`, `Cert:\\`, `keytool`, `import-native-ca`,
	`update-ca-(certificates|trust)`, `trust anchor`, `/usr/local/share/ca-certificates`, `/ca-trust/source`,
	`>> */etc/ssl/`, `certs\.d/_default/\S*\.crt`, `NODE_EXTRA_CA_CERTS`, `CURL_CA_BUNDLE`, `REQUESTS_CA_BUNDLE`,
	`export SSL_CERT_`, `ENV SSL_CERT_`, `Environment="?SSL_CERT_`,
	`SSL_CERT_(FILE|DIR)=["%]`, `SSL_CERT_\w+=\S+ (docker|buildctl|podman)`,
}

// Whoever has the cluster secret can issue a certificate for any name, so nothing that users read or run may trust
// Pier's CA for other hosts than the registry.
func TestNoInstructionTrustsTheCAForOtherSites(t *testing.T) {
	root := moduleRoot(t)

	// Separate expressions are much faster than one with alternatives.
	var patterns []*regexp.Regexp
	for _, text := range wideTrust {
		patterns = append(patterns, regexp.MustCompile(text))
	}

	check := func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		isForTests := entry.Name() == "testdata" || strings.HasSuffix(path, "_test.go")
		isText := !entry.IsDir() && !slices.Contains([]string{".png", ".woff2"}, filepath.Ext(path))
		switch {
		case isForTests && entry.IsDir():
			return filepath.SkipDir
		case isForTests || !isText:
			return nil
		}

		text := readFile(t, path)
		for _, pattern := range patterns {
			if found := pattern.FindString(text); found != "" {
				t.Errorf("%s contains %q, which trusts a CA for every host; use the registry's folder in certs.d", path, found)
			}
		}
		return nil
	}

	for name := range strings.FieldsSeq("README.md SECURITY.md docker-compose.yml docs deploy api cmd") {
		must(t, filepath.WalkDir(filepath.Join(root, name), check))
	}
}
