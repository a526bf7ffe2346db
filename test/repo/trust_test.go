package repo

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// wideTrust matches the commands and paths that make a machine, a shell or a build trust a CA for every host.
var wideTrust = regexp.MustCompile(strings.Join([]string{
	`add-trusted-cert`, `Import-Certificate`, `certutil`, `Cert:\\`, `keytool`, `import-native-ca`,
	`update-ca-(certificates|trust)`, `trust anchor`, `/usr/local/share/ca-certificates`, `/ca-trust/source`,
	`>> */etc/ssl/`, `certs\.d/_default/\S*\.crt`, `NODE_EXTRA_CA_CERTS`, `(CURL|REQUESTS)_CA_BUNDLE`,
	`(export|ENV|Environment=) *"?SSL_CERT_`, `SSL_CERT_(FILE|DIR)=["%]`, `SSL_CERT_\w+=\S+ (docker|buildctl|podman)`,
}, "|"))

// Whoever has the cluster secret can issue a certificate for any name, so nothing that users read or run may trust
// Pier's CA for other hosts than the registry.
func TestNoInstructionTrustsTheCAForOtherSites(t *testing.T) {
	root := moduleRoot(t)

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

		if found := wideTrust.FindString(readFile(t, path)); found != "" {
			t.Errorf("%s contains %q, which trusts a CA for every host; use the registry's folder in certs.d", path, found)
		}
		return nil
	}

	for name := range strings.FieldsSeq("README.md SECURITY.md docker-compose.yml docs deploy api cmd") {
		must(t, filepath.WalkDir(filepath.Join(root, name), check))
	}
}
