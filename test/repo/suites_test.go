package repo

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// If a path in .ci/suites matches nothing after a move, CI silently stops running that suite for changes there.
func TestEveryPathThatSelectsASuiteExists(t *testing.T) {
	root := moduleRoot(t)
	files := repositoryFiles(t, root)

	checked := 0
	for line := range strings.Lines(readFile(t, filepath.Join(root, ".ci", "suites"))) {
		columns := strings.Fields(line)
		if len(columns) < 2 || strings.HasPrefix(line, "#") {
			continue
		}

		suite, when := columns[0], columns[1]
		if when == "always" || when == "nightly" {
			continue
		}

		for _, alternative := range alternatives(when) {
			checked++
			if !slices.ContainsFunc(files, regexp.MustCompile(alternative).MatchString) {
				t.Errorf("no file matches %s, which selects %s; correct .ci/suites", alternative, suite)
			}
		}
	}

	if checked == 0 {
		t.Error("found no paths in .ci/suites, want those in its second column")
	}
}

var innermostGroup = regexp.MustCompile(`^(.*)\(([^()]*)\)(.*)$`)

// alternatives expands the choices in a regular expression, so that ^(a|b)/ becomes ^a/ and ^b/.
func alternatives(expression string) []string {
	match := innermostGroup.FindStringSubmatch(expression)
	if match == nil {
		return strings.Split(expression, "|")
	}
	before, choices, after := match[1], match[2], match[3]

	var all []string
	for choice := range strings.SplitSeq(choices, "|") {
		all = append(all, alternatives(before+choice+after)...)
	}
	return all
}

// repositoryFiles lists the files below root by their relative paths, without those of Git, builds and local nodes.
func repositoryFiles(t *testing.T, root string) []string {
	t.Helper()

	var files []string
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !entry.IsDir():
			files = append(files, name)
		case name == ".git" || name == ".build" || name == "data":
			return fs.SkipDir
		}
		return nil
	})

	must(t, err)
	return files
}
