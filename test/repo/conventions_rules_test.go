package repo

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// The tests in this file give the convention checks code that violates them. Otherwise, a broken check that never finds
// anything would go unnoticed.

func TestImportRuleFindsViolations(t *testing.T) {
	tests := []struct {
		name, file, pkg, imports string
		violations               int
	}{
		{"listed import", "api/a.go", "api", "pier/fsm", 0},
		{"upward import", "fsm/a.go", "fsm", "pier/api", 1},
		{"upward import from blobsync", "blobsync/a.go", "blobsync", "pier/cluster", 1},
		{"upward import in a test", "fsm/a_test.go", "fsm_test", "pier/cluster", 1},
		{"import by an unlisted package", "extra/a.go", "extra", "pier/fsm", 1},
		{"indirect dependency in a test", "api/a_test.go", "api", "pier/blobsync/store", 0},
		{"indirect dependency outside a test", "api/a.go", "api", "pier/blobsync/store", 1},
		{"tool in a test", "cmd/pier/a_test.go", "main", "pier/test/kit/ports", 0},
		{"tool outside a test", "cmd/pier/a.go", "main", "pier/test/kit/ports", 1},
		{"harness in a test", "cmd/pier/a_test.go", "main", "pier/test/kit/harness", 1},
		{"harness outside a test", "cmd/pier/node/a.go", "node", "pier/test/kit/harness", 1},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			file := parse(t, test.file, fmt.Sprintf("package %s; import _ %q", test.pkg, test.imports))
			wantViolations(t, importViolations([]source{file}), test.violations)
		})
	}
}

func TestSleepAndSkipRulesFindViolations(t *testing.T) {
	tests := []struct{ name, file, text string }{
		{"sleep in a test", "a/a_test.go", `package a; import zzz "time"; func f() { zzz.Sleep(1) }`},
		{"sleep in a test helper", "test/kit/harness/a.go", `package a; import "time"; func f() { time.Sleep(1) }`},
		{"hidden skip", "a/a_test.go", `package a; func f() { synctest.Test(t, func(t *testing.T) { tier.Full(t) }) }`},
		// This skips nothing. It is the source text in which the rule must find a skip.
		{"skip", "a/a_test.go", `package a; func TestA(t *testing.T) { t.Skip() }`}, // This text is never run.
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			file := parse(t, test.file, test.text)
			wantViolations(t, testViolations([]source{file}), 1)
		})
	}
}

func TestCorpusRuleFindsViolations(t *testing.T) {
	root := t.TempDir()
	files := []source{parse(t, "a/a_test.go", `package a; import "testing"; func FuzzA(f *testing.F) {}`)}
	wantViolations(t, corpusViolations(root, files), 1)

	corpus := filepath.Join(root, "a", "testdata", "fuzz", "FuzzA")
	must(t, os.MkdirAll(corpus, 0o755))
	wantViolations(t, corpusViolations(root, files), 1)

	must(t, os.WriteFile(filepath.Join(corpus, "seed"), []byte("go test fuzz v1\n"), 0o644))
	wantViolations(t, corpusViolations(root, files), 0)
}

func wantViolations(t *testing.T, got []string, want int) {
	t.Helper()
	if len(got) != want {
		t.Errorf("the rule found %d violations, want %d: %q", len(got), want, got)
	}
}
