package admin

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

func stateWithTags(t *testing.T, tags ...oci.Tag) *fsm.State {
	t.Helper()

	state, err := fsm.Open(fsm.Config{Path: filepath.Join(t.TempDir(), "state.db")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = state.Close() })

	body := []byte(`{"schemaVersion":2,"manifests":[]}`)
	data, err := fsm.Encode(fsm.CommandID{}, fsm.PutManifest{
		Repo: "app", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags,
	})
	if err != nil {
		t.Fatal(err)
	}

	state.ApplyBatch([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogCommand, Data: data}})
	if err := state.Commit(); err != nil {
		t.Fatal(err)
	}

	return state.State
}

func TestPagesRevealNoHiddenTag(t *testing.T) {
	state := stateWithTags(t, "a", "b-hidden", "c-hidden", "d", "e", "f-hidden")
	hides := func(tag oci.Tag) bool { return strings.HasSuffix(string(tag), "hidden") }

	for _, glob := range []string{"", "*"} {
		for limit := 1; limit <= 4; limit++ {
			pager := tagPager{state: state, repo: "app", glob: glob, hides: hides}

			var listed []oci.Tag
			cursor := ""
			for {
				tags, next, err := pager.page(t.Context(), cursor, limit)
				if err != nil {
					t.Fatal(err)
				}

				for _, tag := range tags {
					listed = append(listed, tag.Tag)
				}
				if next == "" {
					break
				}

				if len(tags) != limit || strings.Contains(next, "hidden") {
					t.Fatalf("pattern %q, limit %d: %d tags, and the cursor %q, want a full page and no hidden tag in the cursor",
						glob, limit, len(tags), next)
				}
				cursor = next
			}

			slices.Sort(listed)
			if !slices.Equal(listed, []oci.Tag{"a", "d", "e"}) {
				t.Errorf("pattern %q, limit %d: listed %v, want [a d e]", glob, limit, listed)
			}
		}
	}
}
