//go:build e2e

package scanners

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
)

// advisory is an invented vulnerability. It affects a Python package if it has a GitHub advisory ID (ghsa), and
// otherwise a source package of Debian 12.
type advisory struct{ cve, ghsa, pkg, severity, fixed string }

// advisories cover all severities, a source package with two binary packages, findings without a fix, and a version
// that isn't affected.
var advisories = []advisory{
	{cve: "CVE-2099-0001", pkg: "openssl", severity: "critical", fixed: "3.0.15-1~deb12u1"},
	{cve: "CVE-2099-0002", pkg: "openssl", severity: "low"},
	{cve: "CVE-2099-0003", pkg: "zlib", severity: "medium", fixed: "1:1.2.13.dfsg-2"},
	{cve: "CVE-2099-0004", pkg: "zlib", severity: "unknown"},
	{cve: "CVE-2099-0005", ghsa: "GHSA-2222-3333-4445", pkg: "flask", severity: "high", fixed: "2.3.9"},
	{cve: "CVE-2099-0006", ghsa: "GHSA-2222-3333-4446", pkg: "flask", severity: "critical", fixed: "1.0.0"},
	{cve: "CVE-2099-0007", ghsa: "GHSA-2222-3333-4447", pkg: "urllib3", severity: "high", fixed: "1.26.19"},
}

func (a advisory) url() string { return "https://advisories.example.org/" + a.cve }

func buildGrypeDatabase(t *testing.T) { buildGrypeDatabaseOf(t, advisories) }

// buildGrypeDatabaseOf writes a database of schema 6, and points Grype at it.
func buildGrypeDatabaseOf(t *testing.T, known []advisory) {
	dir := t.TempDir()
	t.Setenv("GRYPE_DB_CACHE_DIR", dir)
	t.Setenv("GRYPE_DB_AUTO_UPDATE", "false")
	t.Setenv("GRYPE_CHECK_FOR_APP_UPDATE", "false")

	// Let Grype import a seed database. The import creates all missing tables, so the test needn't define the schema.
	seed := filepath.Join(t.TempDir(), "seed.db")
	run(t, "sqlite3", seed, ".read testdata/grype-seed.sql")
	run(t, "grype", "db", "import", seed)

	statements := `
		INSERT INTO providers (id) VALUES ('debian'), ('github');
		INSERT INTO operating_systems (id, name, release_id, major_version, minor_version, label_version, codename, channel)
			VALUES (1, 'debian', 'debian', '12', '', '', 'bookworm', '');`
	for i, a := range known {
		statements += grypeRows(i+1, a)
	}

	// Import the filled database into Grype again, so that Grype records its new checksum.
	must(t, os.Rename(filepath.Join(dir, "6", "vulnerability.db"), seed))
	run(t, "sqlite3", seed, statements)
	run(t, "grype", "db", "import", seed)
}

// grypeRows returns the SQL statements that add an advisory.
func grypeRows(id int, a advisory) string {
	name := cmp.Or(a.ghsa, a.cve)
	provider, ecosystem, system := "debian", "deb", "1"
	if a.ghsa != "" {
		provider, ecosystem, system = "github", "python", "NULL"
	}

	versions := `{"fix":{"state":"not-fixed"}}`
	if a.fixed != "" {
		versions = fmt.Sprintf(`{"version":{"type":%q,"constraint":%q},"fix":{"version":%q,"state":"fixed"}}`,
			ecosystem, "< "+a.fixed, a.fixed)
	}

	affected := fmt.Sprintf(`{"cves":[%q],"ranges":[%s]}`, a.cve, versions)
	details := fmt.Sprintf(`{"id":%q,"aliases":[%q],"refs":[{"url":%q}],"severities":[{"scheme":"CHMLN","value":%q}]}`,
		name, a.cve, a.url(), a.severity)

	return fmt.Sprintf(`
		INSERT INTO blobs (id, value) VALUES (%[1]d, '%[2]s'), (100 + %[1]d, '%[3]s');
		INSERT INTO vulnerability_handles (id, name, status, provider_id, blob_id)
			VALUES (%[1]d, '%[4]s', 'active', '%[5]s', %[1]d);
		INSERT OR IGNORE INTO packages (ecosystem, name) VALUES ('%[6]s', '%[7]s');
		INSERT INTO affected_package_handles (vulnerability_id, operating_system_id, package_id, blob_id)
			SELECT %[1]d, %[8]s, id, 100 + %[1]d FROM packages WHERE name = '%[7]s';`,
		id, details, affected, name, provider, ecosystem, a.pkg, system)
}

// buildTrivyDatabase writes a database of schema 2, and points Trivy at it.
func buildTrivyDatabase(t *testing.T) {
	cache := t.TempDir()
	t.Setenv("TRIVY_CACHE_DIR", cache)
	for _, name := range []string{
		"SKIP_DB_UPDATE", "SKIP_JAVA_DB_UPDATE", "SKIP_VERSION_CHECK", "DISABLE_TELEMETRY", "OFFLINE_SCAN",
	} {
		t.Setenv("TRIVY_"+name, "true")
	}

	dir := filepath.Join(cache, "db")
	must(t, os.Mkdir(dir, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "metadata.json"), []byte(`{"Version":2}`), 0o600))

	db, err := bbolt.Open(filepath.Join(dir, "trivy.db"), 0o600, nil)
	must(t, err)
	defer db.Close()

	must(t, db.Update(func(tx *bbolt.Tx) error {
		for _, a := range advisories {
			putTrivyAdvisory(t, tx, a)
		}
		return nil
	}))
}

func putTrivyAdvisory(t *testing.T, tx *bbolt.Tx, a advisory) {
	type object = map[string]any

	put := func(key string, value object, path ...string) {
		bucket, err := tx.CreateBucketIfNotExists([]byte(path[0]))
		must(t, err)
		for _, name := range path[1:] {
			bucket, err = bucket.CreateBucketIfNotExists([]byte(name))
			must(t, err)
		}

		data, err := json.Marshal(value)
		must(t, err)
		must(t, bucket.Put([]byte(key), data))
	}

	source, bucket := "debian", "debian 12"
	affected := object{"FixedVersion": a.fixed}
	if a.ghsa != "" {
		source, bucket = "ghsa", "pip::GitHub Security Advisory pip"
		affected = object{
			"PatchedVersions":    []string{a.fixed},
			"VulnerableVersions": []string{"< " + a.fixed},
			"VendorIDs":          []string{a.ghsa},
		}
	}

	// Add a critical rating from a second vendor. Trivy lists that rating, but doesn't use it as the finding's severity.
	ratings := object{"amazon": slices.Index(severities, "critical"), source: slices.Index(severities, a.severity)}

	put(bucket, object{"ID": source, "Name": bucket, "URL": "https://advisories.example.org"}, "data-source")
	put(a.cve, affected, bucket, a.pkg)
	put(a.cve, object{
		"Title":          "An invented flaw in " + a.pkg,
		"Severity":       strings.ToUpper(a.severity),
		"VendorSeverity": ratings,
		"References":     []string{a.url()},
	}, "vulnerability")
}

// severities lists the severity names. The index of each name is the number that Trivy's database uses for it.
var severities = []string{"unknown", "low", "medium", "high", "critical"}
