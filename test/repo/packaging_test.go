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

func TestOnlyArchivesAndTagsBuildTheReleasedVersion(t *testing.T) {
	const commit = "git init -q; git add .; git -c user.name=a -c user.email=a@test commit -qm first; "

	for script, want := range map[string]string{
		"":                          `v1.2.3`,
		"mkdir .git; ":              `v1.2.3-dev`,
		commit:                      `v1.2.3-dev.1.g\w+`,
		commit + "git tag v1.2.3; ": `v1.2.3`,
		commit + "git tag v1.2.3; echo >>Makefile; ": `v1.2.3-dev.1.g\w+.dirty`,
	} {
		output, err := inSourceArchive(t, script+"make -n package RELEASE_GO=local")
		if err != nil || !regexp.MustCompile(`-version `+want+` -time \d`).MatchString(output) {
			t.Errorf("after %q, make package doesn't build %s (error: %v):\n%s", script, want, err, output)
		}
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
