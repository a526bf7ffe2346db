package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// inSourceArchive runs a shell script beside a copy of the Makefile, and a chart with the version 1.2.3.
func inSourceArchive(t *testing.T, script string) (string, error) {
	t.Helper()

	makefile, err := filepath.Abs("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}

	const prepare = `cp "$0" .; mkdir -p deploy/chart; echo 'appVersion: v1.2.3' >deploy/chart/Chart.yaml; `
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", prepare+script, makefile)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GOPROXY=off", "GNUPGHOME=" + cmd.Dir}

	output, err := cmd.CombinedOutput()
	return string(output), err
}

// commit is a script that turns a source archive into a Git checkout.
const commit = "git init -q; git add .; git -c user.name=a -c user.email=a@test commit -qm first; "

func TestOnlyArchivesAndTagsBuildTheReleasedVersion(t *testing.T) {
	for script, want := range map[string]string{
		"":                          `v1.2.3`,
		"mkdir .git; ":              `v1.2.3-dev`,
		commit:                      `v1.2.3-dev.1.g\w+`,
		commit + "git tag v1.2.3; ": `v1.2.3`,
		commit + "git tag v1.2.3; echo >>Makefile; ": `v1.2.3-dev.1.g\w+.dirty`,
	} {
		wantPackageVersion(t, script, want)
	}
}

// A development build must sort before every candidate, so that a package manager upgrades it. A suffix after -rc.1
// would sort after that candidate in dpkg and rpm, and even after -rc.2 in semantic versioning.
func TestDevelopmentBuildsDropTheSuffixOfACandidate(t *testing.T) {
	const candidate = "echo 'appVersion: v1.2.3-rc.1' >deploy/chart/Chart.yaml; "

	for script, want := range map[string]string{
		candidate:          `v1.2.3-rc.1`,
		candidate + commit: `v1.2.3-dev.1.g\w+`,
		candidate + commit + "git tag v1.2.3-rc.1; ": `v1.2.3-rc.1`,
	} {
		wantPackageVersion(t, script, want)
	}
}

// wantPackageVersion checks that `make package` builds a version that matches a regular expression after a script.
func wantPackageVersion(t *testing.T, script, want string) {
	t.Helper()

	const build = "make package-requirements ARCH=amd64; make -n package RELEASE_GO=local"
	output, err := inSourceArchive(t, script+build)
	if err != nil || !regexp.MustCompile(`-version `+want+` -time \d`).MatchString(output) {
		t.Errorf("after %q, make package doesn't build %s (error: %v):\n%s", script, want, err, output)
	}
}

func TestImagesForUsersAreBuiltWithTheGoOfReleases(t *testing.T) {
	root := moduleRoot(t)
	_, rest, _ := strings.Cut(readFile(t, filepath.Join(root, "Makefile")), "\nRELEASE_GO := ")
	releaseGo, _, _ := strings.Cut(rest, "\n")

	for target, want := range map[string]string{"image": releaseGo, "test-image": "auto"} {
		output, err := inSourceArchive(t, "make -n "+target)
		if err != nil || !strings.Contains(output, "GOTOOLCHAIN="+want+" ") {
			t.Errorf("make %s doesn't build with the toolchain %q (error: %v):\n%s", target, want, err, output)
		}
	}

	dockerfile := readFile(t, filepath.Join(root, "deploy/Dockerfile"))
	if want := "ENV GOTOOLCHAIN=" + releaseGo + "\n"; !strings.Contains(dockerfile, want) {
		t.Errorf("deploy/Dockerfile lacks the line %q, which selects the Makefile's RELEASE_GO", want)
	}
}

func TestReleaseChecksRequirementsBeforeCompiling(t *testing.T) {
	const release = "echo BEGIN CERTIFICATE >a.crt; make -j release RELEASE_GO=local ARCH=amd64 'CA_CERTS=*.crt' "

	for _, name := range []string{"VERSION", "ARCH", "SOURCE_DATE_EPOCH", "CA_CERTS", "GPG_KEY"} {
		output, err := inSourceArchive(t, release+name+"=wrong")
		if err == nil || !strings.Contains(output, name) || strings.Contains(output, "nfpm") {
			t.Errorf("make release didn't stop at once for a wrong %s (error: %v):\n%s", name, err, output)
		}
	}
}
