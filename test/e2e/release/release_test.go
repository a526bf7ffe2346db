//go:build e2e

package release

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	// version is the version in deploy/chart/Chart.yaml, as the names of the release files have it.
	version = "1.0.0-rc.1"
	// packageVersion is the same version inside the deb and rpm packages.
	packageVersion = "1.0.0~rc.1"
)

// run runs a program in the root of the repository, and returns its standard output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = "../../..", &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s failed: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in the command's output, got:\n%s", part, text)
		}
	}
}

func uniqueName() string { return "pierrelease-" + strings.ToLower(rand.Text()) }

// create creates a container that is removed when the test ends.
func create(t *testing.T, args ...string) string {
	t.Helper()
	name := uniqueName()
	run(t, "docker", append([]string{"create", "--name", name, "--network", "none"}, args...)...)
	t.Cleanup(func() { run(t, "docker", "rm", "--force", "--volumes", name) })
	return name
}

func TestReleaseBuildIsReproducibleAndSigned(t *testing.T) {
	first := run(t, "cat", "dist/SHA256SUMS")
	wantContains(t, first, "darwin_arm64.tar.gz", "linux_amd64.cdx.json", "arm64.deb", "x86_64.rpm", "pier-image.tar")
	home := t.TempDir()
	if err := os.Chmod(home, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GNUPGHOME", home)
	t.Cleanup(func() { run(t, "gpgconf", "--kill", "gpg-agent") })
	run(t, "gpg", "--batch", "--passphrase", "", "--quick-generate-key", "release-test", "ed25519")
	signature := filepath.Join("dist", "SHA256SUMS.asc")
	t.Cleanup(func() { run(t, "rm", "-f", signature) })

	run(t, "sh", "-c", "umask 077 && TZ=Asia/Seoul make release VERSION=v"+version+" GPG_KEY=release-test")
	if second := run(t, "cat", "dist/SHA256SUMS"); second != first {
		t.Errorf("two builds of the release have different checksums; first:\n%ssecond:\n%s", first, second)
	}
	run(t, "gpg", "--verify", signature, "dist/SHA256SUMS")
	run(t, "sh", "-c", "chmod -R go+rX dist && cd dist && sha256sum --check --strict SHA256SUMS")
}

func TestDebianPackageInstalls(t *testing.T) {
	container := create(t, "debian:bookworm-slim", "sh", "/deb.sh")
	run(t, "docker", "cp", "dist/pier_"+version+"_amd64.deb", container+":/pier.deb")
	run(t, "docker", "cp", "test/e2e/release/testdata/deb.sh", container+":/deb.sh")
	run(t, "docker", "start", "--attach", container)
}

func TestDebianPackagePassesLintian(t *testing.T) {
	t.Log(run(t, "lintian", "--fail-on", "error", "dist/pier_"+version+"_amd64.deb"))
	wantContains(t, run(t, "dpkg-deb", "--field", "dist/pier_"+version+"_arm64.deb"), "Architecture: arm64")
}

func TestRPMsContainTheExpectedFiles(t *testing.T) {
	for _, arch := range []string{"x86_64", "aarch64"} {
		path := "dist/pier-" + version + "-1." + arch + ".rpm"
		wantContains(t, run(t, "rpm", "-qp", path), "pier-"+packageVersion+"-1."+arch)
		wantContains(t, run(t, "rpm", "-qp", "--configfiles", path), "/etc/pier/pier.yaml")
		wantContains(t, run(t, "rpm", "-qp", "--list", path), "/usr/bin/pier\n", "/pier.service\n", "/pier-serve.1.gz\n")
	}
}

// Package managers must upgrade the previous release and a development build to this release, and this release to the
// following ones.
func TestPackageVersionsSortInTheOrderOfTheReleases(t *testing.T) {
	deb := run(t, "dpkg-deb", "--show", "--showformat", "${Version}", "dist/pier_"+version+"_amd64.deb")
	rpm := run(t, "rpm", "-qp", "--queryformat", "%{VERSION}", "dist/pier-"+version+"-1.x86_64.rpm")
	if deb != packageVersion || rpm != packageVersion {
		t.Errorf("the deb has the version %q, and the rpm has %q; want %q", deb, rpm, packageVersion)
	}

	ascending := []string{"0.6.0", "1.0.0~dev.870.g1a2b3c4d", packageVersion, "1.0.0~rc.2", "1.0.0"}
	for i, newer := range ascending[1:] {
		older := ascending[i]
		run(t, "dpkg", "--compare-versions", older, "lt", newer)

		comparison := fmt.Sprintf("%%{lua:print(rpm.vercmp(%q, %q))}", older, newer)
		if got := run(t, "rpm", "--eval", comparison); got != "-1\n" {
			t.Errorf("rpm's comparison of %s with %s = %q, want -1", older, newer, got)
		}
	}
}
