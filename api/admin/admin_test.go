package admin

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"pier/api/access/httpguard"
	"pier/images"
	"pier/internal/limits"
)

// Each Call in the source of package client has exactly one handler.
func TestEachCallHasAHandler(t *testing.T) {
	handlers := map[string]int{}
	for _, e := range newUnconnected().routes {
		if e.handle != nil {
			handlers[e.path]++
		}
	}

	files, err := filepath.Glob("../client/*.go")
	if err != nil {
		t.Fatal(err)
	}

	declaration := regexp.MustCompile(`(\w+) += Call\[.*\]\{\s*(?:Path: +"(.*?)")?`)
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		for _, m := range declaration.FindAllStringSubmatch(string(source), -1) {
			call, path := m[1], m[2]
			if n := handlers[path]; n != 1 {
				t.Errorf("client.%s with the path %q has %d handlers, want 1", call, path, n)
			}
			delete(handlers, path)
		}
	}

	for path := range handlers {
		t.Errorf("the path %q has a handler but no Call in package client, want a declaration that begins with this Path",
			path)
	}
}

// newUnconnected returns an Admin without a node behind it, which is enough to list its routes.
func newUnconnected() *Admin {
	all := images.New(images.Config{})
	cluster := struct{ Cluster }{}
	return New(httpguard.Node{}, Options{}, nil, nil, all, nil, &httpguard.Control{}, cluster, limits.Resources{})
}
