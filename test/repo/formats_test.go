package repo

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// Every kind of document in package fsm must have its format pinned by a golden file. For a new kind, call golden.JSON
// with the name document-KIND or document-KIND.VARIANT.
func TestEveryDocumentKindHasGoldenFile(t *testing.T) {
	// These kinds aren't stored as JSON, so test/e2e/upgrade or the golden files of their commands cover them instead.
	notJSON := []string{
		"allowlist", "delegated", "login-groups", "logouts", "paused", "project", "public", "removed", "robot-login",
		"robot-namespace", "robot-use", "signer", "standing",
	}

	declaration := regexp.MustCompile(`\bKind[A-Z]\w* += "([^"]+)"`)
	root := moduleRoot(t)
	all := sources(t, root)

	var kinds []string
	for _, s := range all {
		if path.Dir(s.path) != "fsm" || s.test {
			continue
		}
		for _, match := range declaration.FindAllSubmatch(s.text, -1) {
			kinds = append(kinds, string(match[1]))
		}
	}
	if len(kinds) <= len(notJSON) {
		t.Fatalf("found only the document kinds %v in package fsm, want more than those in notJSON", kinds)
	}

	for _, kind := range kinds {
		hasGoldenFile := func(s source) bool {
			files, _ := filepath.Glob(filepath.Join(root, path.Dir(s.path), "testdata/formats", "document-"+kind+".*"))
			return len(files) > 0
		}
		if !slices.Contains(notJSON, kind) && !slices.ContainsFunc(all, hasGoldenFile) {
			t.Errorf("documents of the kind %q have no golden file; add one with golden.JSON", kind)
		}
	}
}
