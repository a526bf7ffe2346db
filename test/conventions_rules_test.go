package test

import (
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func parse(t *testing.T, name, text string) source {
	t.Helper()
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return source{path: name, test: strings.HasSuffix(name, "_test.go"), file: file, fset: fset}
}

// TestRulesFindViolations checks each rule with source that breaks it. For most rules it also has source that follows
// them.
func TestRulesFindViolations(t *testing.T) {
	for _, c := range []struct {
		name, file, text string
		rule             func([]source) []string
		faults           int
	}{
		{"arrow turned round", "fsm/a.go", "package fsm\nimport _ \"pier/api\"\n", importViolations, 1},
		{"arrow past a neighbour", "blobsync/a.go", "package blobsync\nimport _ \"pier/cluster\"\n", importViolations, 1},
		{"arrow to test", "cmd/pier/node/a.go", "package node\nimport _ \"pier/test/kit/harness\"\n", importViolations, 1},
		{"arrow from a new package", "extra/a.go", "package extra\nimport _ \"pier/fsm\"\n", importViolations, 1},
		{"arrow of a test file", "fsm/a_test.go", "package fsm_test\nimport _ \"pier/cluster\"\n", importViolations, 1},
		{"fixture of a test file", "api/a_test.go", "package api\nimport _ \"pier/blobsync/store\"\n", importViolations, 0},
		{"fixture outside a test", "api/a.go", "package api\nimport _ \"pier/blobsync/store\"\n", importViolations, 1},
		{"tool of a test file", "cmd/pier/a_test.go", "package main\nimport _ \"pier/test/kit/ports\"\n", importViolations, 0},
		{"tool outside a test", "cmd/pier/a.go", "package main\nimport _ \"pier/test/kit/ports\"\n", importViolations, 1},
		{"harness in a test file", "cmd/pier/a_test.go", "package main\nimport _ \"pier/test/kit/harness\"\n",
			importViolations, 1},
		{"arrow as drawn", "api/a.go", "package api\nimport _ \"pier/fsm\"\n", importViolations, 0},
		{"sleep in a test", "a/a_test.go",
			"package a\nimport zzz \"time\"\nfunc f() { zzz.Sleep(1) }\n", testViolations, 1}, // input of the rule: never run
		{"sleep in a helper of test", "test/kit/harness/a.go",
			"package a\nimport \"time\"\nfunc f() { time.Sleep(1) }\n", testViolations, 1}, // input of the rule: never run
		{"skip", "a/a_test.go",
			"package a\nfunc TestA(t *testing.T) { t.Skip() }\n", testViolations, 1}, // input of the rule: never run
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := c.rule([]source{parse(t, c.file, c.text)}); len(got) != c.faults {
				t.Errorf("%d faults, want %d: %q", len(got), c.faults, got)
			}
		})
	}
}

func TestCorpusRuleFindsViolations(t *testing.T) {
	root := t.TempDir()
	s := parse(t, "a/a_test.go", "package a\nimport \"testing\"\nfunc FuzzA(f *testing.F) {}\n")
	if got := corpusViolations(root, []source{s}); len(got) != 1 {
		t.Errorf("no corpus: %q", got)
	}
	dir := filepath.Join(root, "a", "testdata", "fuzz", "FuzzA")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if got := corpusViolations(root, []source{s}); len(got) != 1 {
		t.Errorf("empty corpus: %q", got)
	}
	if err := os.WriteFile(filepath.Join(dir, "seed"), []byte("go test fuzz v1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := corpusViolations(root, []source{s}); len(got) != 0 {
		t.Errorf("with a corpus: %q", got)
	}
}
