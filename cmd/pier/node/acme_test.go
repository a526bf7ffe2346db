package node

import (
	"errors"
	"testing"

	"pier/api/certs/acme"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
)

func TestACMEStoreRefusesStaleWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		store := n.parts.certsConfig(n.cfg.Access, nil).ACME.Records
		if _, generation, err := store.Get("x"); generation != 0 || err != nil {
			t.Errorf("Get before any Put = generation %d, %v, want generation 0", generation, err)
		}

		first, err := store.Put(t.Context(), "x", []byte("1"), 0)
		if err != nil {
			t.Fatal(err)
		}

		for name, generation := range map[string]uint64{"x": 0, "y": first} {
			if _, err := store.Put(t.Context(), name, []byte("2"), generation); !errors.Is(err, acme.ErrChanged) {
				t.Errorf("Put with the wrong generation %d of %s = %v, want ErrChanged", generation, name, err)
			}
		}
		if _, err := store.Put(t.Context(), "x", []byte("2"), first+1); !errors.Is(err, acme.ErrChanged) {
			t.Errorf("Put with an unknown generation = %v, want ErrChanged", err)
		}

		store.WaitLatest(t.Context())
		if body, generation, err := store.Get("x"); err != nil || string(body) != "1" || generation != first {
			t.Errorf("Get after refused writes = %s, generation %d, %v, want 1, generation %d", body, generation, err, first)
		}

		if second, err := store.Put(t.Context(), "x", []byte("2"), first); err != nil || second == first {
			t.Errorf("replacing a document = generation %d, %v, want a new generation", second, err)
		}
	})
}

func TestACMEStoreReportsNonMembersAsGone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		for node, want := range map[string]bool{"node " + n.ID(): false, "node another": true, "": false} {
			if n.parts.certsConfig(n.cfg.Access, nil).ACME.Records.Gone(node) != want {
				t.Errorf("Gone(%q) = %t, want %t", node, !want, want)
			}
		}
	})
}
