package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestSuiteFailsIfTheResultsGetWorse(t *testing.T) {
	recorded := target{minScore: 100, maxUncovered: 1, equivalents: []equivalent{{file: "a.go", code: "same"}}}
	kill := mutant{status: killed}
	same := mutant{file: "a.go", code: "same", status: "LIVED"}

	for _, test := range []struct {
		name    string
		mutants []mutant
		want    string
	}{
		{"the recorded results", []mutant{kill, same, {status: notCovered}, {status: notViable}}, "<nil>"},
		{"a survivor", []mutant{kill, same, {status: "LIVED"}}, "to 50.0%"},
		{"a timeout", []mutant{kill, same, {status: "TIMED OUT"}}, "to 50.0%"},
		{"the listed line in another file", []mutant{kill, same, {file: "b.go", code: "same"}}, "to 50.0%"},
		{"nothing compiles", []mutant{same, {status: notViable}}, "to 0.0%"},
		{"less is covered", []mutant{kill, same, {status: notCovered}, {status: notCovered}}, "aren't covered"},
		{"a listed mutant is killed", []mutant{{file: "a.go", code: "same", status: killed}}, "remove it"},
	} {
		if err := recorded.judge(io.Discard, test.mutants); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%s: judge = %v, want %q", test.name, err, test.want)
		}
	}
}

func TestReportShowsTheChangedLines(t *testing.T) {
	source := fstest.MapFS{"a.go": {Data: []byte("package a\n\tif a <= b || b < c {\n")}}
	report := `{"files": [{"file_name": "a.go", "mutations": [
		{"type": "CONDITIONALS_BOUNDARY", "status": "LIVED", "line": 2, "column": 7},
		{"type": "CONDITIONALS_NEGATION", "status": "KILLED", "line": 2, "column": 17}]}]}`

	want := []mutant{{"a.go", 2, "if a < b || b < c {", "LIVED"}, {"a.go", 2, "if a <= b || b >= c {", killed}}
	if got, err := parseReport([]byte(report), source); err != nil || !slices.Equal(got, want) {
		t.Errorf("parseReport = %v, %v, want %v", got, err, want)
	}
}

func TestEachPackageHasAHighScoreAndGivesReasons(t *testing.T) {
	for _, pkg := range targets {
		if pkg.minScore < 95 {
			t.Errorf("the recorded score of %s = %v, want at least 95", pkg.dir, pkg.minScore)
		}

		for _, e := range pkg.equivalents {
			if e.reason == "" {
				t.Errorf("the mutant %q in %s has no reason, want one that says why it changes no result", e.code, pkg.dir)
			}
		}
	}
}
