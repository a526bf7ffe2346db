package repo

import (
	"bytes"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// raftWorkarounds is the file whose package comment lists the workarounds for hashicorp/raft.
const raftWorkarounds = "cluster/raftnet/doc.go"

func TestEachRaftWorkaroundIsListedWithItsTest(t *testing.T) {
	root := moduleRoot(t)
	list := readFile(t, filepath.Join(root, raftWorkarounds))
	files := slices.DeleteFunc(sources(t, root), func(s source) bool { return !strings.HasPrefix(s.path, "cluster/") })
	testName := regexp.MustCompile(`\bTest[A-Z]\w+`)

	entries := strings.Split(list, "//   - ")[1:]
	if len(entries) == 0 {
		t.Fatalf("%s lists no workarounds", raftWorkarounds)
	}
	for _, entry := range entries {
		if !testName.MatchString(entry) {
			t.Errorf("%s names no test for the workaround %.60q", raftWorkarounds, entry)
		}
	}

	for _, name := range testName.FindAllString(strings.Join(entries, ""), -1) {
		declaresIt := func(s source) bool { return s.test && bytes.Contains(s.text, []byte("\nfunc "+name+"(")) }
		if !slices.ContainsFunc(files, declaresIt) {
			t.Errorf("%s names %s, but no such test exists below cluster", raftWorkarounds, name)
		}
	}

	citation := regexp.MustCompile(`\(hashicorp/raft (v|issue)`)
	for _, s := range files {
		if !s.test && citation.Match(s.text) && !strings.Contains(list, path.Base(s.path)) {
			t.Errorf("%s cites a problem of hashicorp/raft, but %s doesn't list that file", s.path, raftWorkarounds)
		}
	}
}
