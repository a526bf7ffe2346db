package backup

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// applyCommands applies commands to the state as one batch, and commits them.
func applyCommands(t *testing.T, state *fsm.Machine, commands ...fsm.Command) {
	t.Helper()

	var entries []*raft.Log
	for i, command := range commands {
		data, err := fsm.Encode(fsm.CommandID{}, command)
		must(t, err)

		index := state.AppliedIndex() + uint64(i) + 1
		entries = append(entries, &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data})
	}

	state.ApplyBatch(entries)
	must(t, state.Commit())
}

// numberedManifest returns a command that pushes a distinct manifest with the tag n.
func numberedManifest(n int) fsm.PutManifest {
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"annotations":{"n":"%d"}}`, n)
	tags := []oci.Tag{oci.Tag(strconv.Itoa(n))}

	return fsm.PutManifest{
		Repo: "a", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags,
	}
}

// A backup reuses the OCI layout of the previous backup only if neither the repository nor the layout's files have
// changed.
func TestLayoutIsReusedOnlyIfUnchanged(t *testing.T) {
	for _, manifests := range []int{2, 10} {
		dir, state := newDirAndState(t)
		for n := range manifests {
			applyCommands(t, state, numberedManifest(n))
		}

		backUp := func(after string, wantReuse bool, wantNewFiles int) {
			t.Helper()

			r := &run{to: dir}
			must(t, r.scanTarget(t.Context()))

			fingerprint, err := state.Fingerprint("a")
			must(t, err)

			_, reused := r.reuseLayout(t.Context(), "images/a", fingerprint)
			must(t, r.writeLayouts(t.Context(), state.State, dir))

			if reused != wantReuse || r.point.NewFiles != wantNewFiles {
				t.Errorf("after %s: layout reused = %t with %d new files, want %t with %d",
					after, reused, r.point.NewFiles, wantReuse, wantNewFiles)
			}
			for n := range manifests {
				if !r.known.get(numberedManifest(n).Digest).listed {
					t.Errorf("after %s: the backup doesn't list manifest %d, want it listed", after, n)
				}
			}
		}

		backUp("the first pushes", false, manifests)

		applyCommands(t, state, fsm.Hold{Hours: 1, Backup: "next"})
		backUp("a hold", true, 0)

		must(t, os.Remove(dir.at(blobFile(numberedManifest(0).Digest))))
		backUp("the loss of a file", false, 1)

		must(t, os.Truncate(dir.at("images/a/index.json"), 10))
		backUp("damage to the index", false, 0)

		retagged := numberedManifest(0)
		retagged.Tags = []oci.Tag{"latest"}
		applyCommands(t, state, retagged)
		backUp("a new tag", false, 0)
		backUp("no change", true, 0)

		must(t, removeFolder(t.Context(), dir, "images/a", "index.json", "oci-layout", "blobs", layoutMark))
		backUp("a removal by version 0.1.0", false, 0)
		backUp("the layout's return", true, 0)
	}
}
