package admin

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Every kind of document, setting and table that package fsm declares must be classified as either relevant to the
// access inventory or not. The test reads the source code, so that a new one can't be forgotten.
func TestInventoryClassifiesTheState(t *testing.T) {
	tables := []string{
		// The access inventory lists the contents of these tables.
		"policies", "nodes", "invites", "settings", "principals", "grants", "documents",
		// These tables describe images, which the inventory explicitly leaves out.
		"descriptions", "uploaded", "objects", "retired", "notices",
		"names", "deleted", "repos", "manifests", "bodies", "tags", "moves", "tagged", "history", "unwanted", "pulls",
		"blobs", "links", "needs", "referrers", "orphaned", "kinds", "leases", "due", "events", "large",
		"untagged", "untaggedOrder", "dormant",
		// These tables hold only bookkeeping data for the Raft log.
		"meta", "proposers", "answers", "audit",
	}
	source := readStateSource(t)

	for _, test := range []struct {
		table, declaration string
		classified         []string
	}{
		{"documentClasses", `\b[kK]ind[A-Z]\w* += "(.+?)"`, slices.Collect(maps.Keys(documentClasses))},
		{"settingConfersTrust", `\b[sS]etting[A-Z]\w* += "(.+?)"`, slices.Collect(maps.Keys(settingConfersTrust))},
		{"this test", `\btable[A-Z]\w* += \[\]byte\("(.+?)"`, tables},
	} {
		declared := regexp.MustCompile(test.declaration).FindAllStringSubmatch(source, -1)
		if len(declared) < len(test.classified) {
			t.Errorf("%s has %d names, but package fsm declares only %d", test.table, len(test.classified), len(declared))
		}

		for _, match := range declared {
			if !slices.Contains(test.classified, match[1]) {
				t.Errorf("package fsm declares %q, which isn't classified; decide whether it can grant access, and add it to %s",
					match[1], test.table)
			}
		}
	}
}

// readStateSource returns the source code of package fsm, without its tests.
func readStateSource(t *testing.T) string {
	t.Helper()

	paths, err := filepath.Glob("../../fsm/*.go")
	if err != nil {
		t.Fatal(err)
	}

	var source []byte
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}

		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, content...)
	}

	return string(source)
}
