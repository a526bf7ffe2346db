package test

import (
	"path"
	"path/filepath"
	"regexp"
	"testing"
)

// diskCommand finds the -run pattern of the command that runs the tests with the build tag "disks".
var diskCommand = regexp.MustCompile(`disks.* -(?:test\.)?run '([^']+)'`)

// diskConstraint matches a build constraint that mentions the tag "disks".
var diskConstraint = regexp.MustCompile(`(?m)^//go:build .*\bdisks\b`)

// The tests that mount disks share their package with others, so CI and the Makefile select them by name. A test with
// any other name, or in any other package, would never run.
func TestDiskTestsAreSelected(t *testing.T) {
	root := moduleRoot(t)
	names := diskTests(t, root)
	if len(names) == 0 {
		t.Fatal("no test has the build tag disks")
	}

	for _, script := range []string{".ci/run", "Makefile"} {
		command := diskCommand.FindStringSubmatch(readFile(t, filepath.Join(root, script)))
		if command == nil {
			t.Fatalf("%s has no command that selects the disk tests", script)
		}

		selection := regexp.MustCompile(command[1])
		for _, name := range names {
			if !selection.MatchString(name) {
				t.Errorf("%s never runs %s; rename the test to match %s", script, name, selection)
			}
		}
	}
}

// diskTests returns the names of the tests with the build tag "disks", and checks that they are in test/promises.
func diskTests(t *testing.T, root string) []string {
	t.Helper()

	var names []string
	for _, s := range sources(t, root) {
		if !s.test || !diskConstraint.Match(s.text) {
			continue
		}

		if path.Dir(s.path) != "test/promises" {
			t.Errorf("the tests in %s never run; move them to test/promises", s.path)
		}
		for _, function := range s.testFunctions("Test") {
			names = append(names, function.Name.Name)
		}
	}

	return names
}
