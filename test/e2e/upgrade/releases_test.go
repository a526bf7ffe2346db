//go:build e2e

package upgrade

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// release is the abbreviated commit of a released version.
type release string

const (
	firstRelease  release = "060eb24217de" // version 0.1.0
	secondRelease release = "d0c15ec8a5dc" // version 0.2.0
)

// releases returns every release since 1.0.0-rc.1. Each of them has a list of its metrics in testdata.
func releases(t *testing.T) []release {
	t.Helper()

	files, err := filepath.Glob(release("*").metricsFile())
	must(t, err)
	if len(files) == 0 {
		t.Fatal("testdata has no *.metrics files, want one for each release")
	}

	var all []release
	for _, file := range files {
		all = append(all, release(strings.TrimSuffix(filepath.Base(file), ".metrics")))
	}
	return all
}

func (r release) metricsFile() string { return filepath.Join("testdata", string(r)+".metrics") }

// read returns a file of the release from the repository's history.
func (r release) read(t *testing.T, path string) string {
	t.Helper()

	text, err := output(exec.Command("git", "show", string(r)+":"+path))
	if err != nil {
		t.Fatalf("git show of the release's file failed: %v\nin a shallow clone, run `git fetch --unshallow` first", err)
	}
	return text
}

// readReference returns one of the release's generated reference pages.
func (r release) readReference(t *testing.T, page string) string {
	t.Helper()

	return r.read(t, "docs/reference/"+page)
}

// wantProblem checks the result of a compatibility check after the deliberate change that planted describes. The error
// must contain want, or be nil if want is empty.
func wantProblem(t *testing.T, planted string, err error, want string) {
	t.Helper()

	switch {
	case want == "" && err != nil:
		t.Errorf("%s: a compatible change was reported as incompatible: %v", planted, err)
	case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
		t.Errorf("%s: error = %v, want one that contains %q", planted, err, want)
	}
}
