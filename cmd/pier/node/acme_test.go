package node

import (
	"errors"
	"testing"

	"pier/api/certs/acme"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
)

func TestACMEStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := run(t, func(*config.Config) {})
		store := n.parts.certsConfig(nil).ACME.Records
		if _, generation, err := store.Get("x"); generation != 0 || err != nil {
			t.Errorf("a document before Put: generation %d, %v", generation, err)
		}

		first, err := store.Put(t.Context(), "x", []byte("1"), 0)
		if err != nil {
			t.Fatal(err)
		}

		for name, generation := range map[string]uint64{"x": 0, "y": first} {
			if _, err := store.Put(t.Context(), name, []byte("2"), generation); !errors.Is(err, acme.ErrChanged) {
				t.Errorf("put generation %d of %s: %v", generation, name, err)
			}
		}
		if _, err := store.Put(t.Context(), "x", []byte("2"), first+1); !errors.Is(err, acme.ErrChanged) {
			t.Errorf("put an unknown generation: %v", err)
		}

		store.WaitLatest(t.Context())
		if body, generation, err := store.Get("x"); err != nil || string(body) != "1" || generation != first {
			t.Errorf("got %s, generation %d, %v", body, generation, err)
		}

		if second, err := store.Put(t.Context(), "x", []byte("2"), first); err != nil || second == first {
			t.Errorf("replace a document: generation %d, %v", second, err)
		}
	})
}

func TestGone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := run(t, func(*config.Config) {})
		for node, want := range map[string]bool{"node " + n.ID(): false, "node another": true, "": false} {
			if n.parts.certsConfig(nil).ACME.Records.Gone(node) != want {
				t.Errorf("gone(%q) is not %v", node, want)
			}
		}
	})
}
