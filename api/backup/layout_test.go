package backup

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/image"
)

// newDirAndState returns a locked directory for backups, and an empty state.
func newDirAndState(t *testing.T) (directory, *fsm.Machine) {
	t.Helper()
	dir := directory(t.TempDir())
	_, unlock, err := dir.lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unlock() })
	state, err := fsm.Open(fsm.Config{Path: filepath.Join(t.TempDir(), "state"), Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = state.Close() })
	return dir, state
}

// Earlier versions accept indexes of any depth. Those must not stop a backup, or keep other images out of the layout.
func TestDeeplyNestedIndexesDoNotStopABackup(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(256 << 10)) // Unbounded recursion overflows this small stack.

	dir, state := newDirAndState(t)
	const depth = 2000
	var d digest.Digest
	var entries []*raft.Log
	index := image.Index{}.Build()
	for i := range uint64(depth) {
		d = index.Digest
		put := fsm.PutManifest{Repo: "a", Digest: d, MediaType: oci.TypeOCIIndex, Body: index.Body, Tags: []oci.Tag{"1"}}
		if i == inspect.MaxDepth {
			put.Tags = []oci.Tag{"within-the-limit"}
		}

		data, err := fsm.Encode(fsm.CommandID{}, put)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, &raft.Log{Index: i + 1, Term: 1, Type: raft.LogCommand, Data: data, AppendedAt: time.Now()})
		index = image.Index{Manifests: image.Descriptors(index)}.Build()
	}

	state.ApplyBatch(entries)
	if err := state.Commit(); err != nil {
		t.Fatal(err)
	}

	r := &run{to: dir}
	top, _ := state.ResolveTag("a", "within-the-limit")
	r.known.set(top, fileStatus{size: 1, listed: true}) // A client has also pushed this index as a blob.
	if err := r.writeLayouts(t.Context(), state.State, dir); err != nil || len(r.known.binary) != inspect.MaxDepth+1 {
		t.Errorf("writeLayouts saw %d manifests (error: %v), want %d", len(r.known.binary), err, inspect.MaxDepth+1)
	}
	if got := strings.Join(r.notInLayouts, " "); got != "a:1" {
		t.Errorf("reported %q as left out, want a:1", got)
	}
}

// Two repositories share an index that lists a signature. If one deletes the signature, the other's is still backed up.
func TestSignatureDeletedInOneRepositoryIsBackedUp(t *testing.T) {
	dir, state := newDirAndState(t)
	put := func(repo oci.Repo, mediaType, body string) fsm.PutManifest {
		return fsm.PutManifest{
			Repo: repo, Digest: digest.FromString(body), MediaType: mediaType, Body: []byte(body), Tags: []oci.Tag{"1"},
		}
	}

	signature := put("b", "application/x", fmt.Sprintf(`{"subject":{"digest":%q}}`, digest.FromString("an image")))
	index := put("a", oci.TypeOCIIndex, fmt.Sprintf(`{"schemaVersion":2,"manifests":[{"digest":%q}]}`, signature.Digest))
	signature.Tags = nil
	other, same := signature, index
	other.Repo, same.Repo = "a", "b"

	for i, c := range []fsm.Command{
		signature, other, index, same, fsm.DeleteManifest{Repo: "a", Digest: signature.Digest},
	} {
		data, err := fsm.Encode(fsm.CommandID{}, c)
		if err != nil {
			t.Fatal(err)
		}
		state.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: data})
	}

	r := &run{to: dir}
	if err := r.writeLayouts(t.Context(), state.State, dir); err != nil || !r.known.get(signature.Digest).listed {
		t.Errorf("writeLayouts found the files %v (error: %v), want the signature among them", r.known, err)
	}
}

// The OCI layout in a backup includes referrers and lists them in index.json, because `oras cp --recursive` finds them
// only there.
func TestLayoutHasReferrers(t *testing.T) {
	dir, state := newDirAndState(t)

	// Each manifest refers to the one before it, and only the first one has a tag.
	var chain []v1.Descriptor
	for i := range 3 {
		index := v1.Index{
			MediaType: oci.TypeOCIIndex, Manifests: []v1.Descriptor{},
			SchemaVersion: 2,
		}
		put := fsm.PutManifest{Repo: "a", MediaType: oci.TypeOCIIndex, Tags: []oci.Tag{"1"}}
		if i > 0 {
			index.Subject = &chain[i-1]
			put.Tags = nil
		}
		put.Body, _ = json.Marshal(index)
		put.Digest = digest.FromBytes(put.Body)

		data, err := fsm.Encode(fsm.CommandID{}, put)
		if err != nil {
			t.Fatal(err)
		}
		state.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: data})
		chain = append(chain, v1.Descriptor{MediaType: put.MediaType, Digest: put.Digest, Size: int64(len(put.Body))})
	}

	r := &run{to: dir}
	if err := r.writeLayouts(t.Context(), state.State, dir); err != nil {
		t.Fatal(err)
	}

	layout := filepath.Join(string(dir), "images", "a")
	index, err := os.ReadFile(filepath.Join(layout, "index.json"))
	if err != nil {
		t.Fatal(err)
	}
	for i, d := range chain {
		_, err := os.Stat(filepath.Join(layout, "blobs", "sha256", d.Digest.Encoded()))
		if err != nil || !strings.Contains(string(index), d.Digest.String()) {
			t.Errorf("manifest %d is missing from the layout (Stat: %v), want it on disk and in this index:\n%s", i, err, index)
		}
	}
}
