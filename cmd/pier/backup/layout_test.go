package backup

import (
	"fmt"
	"path/filepath"
	"runtime/debug"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/test/kit/image"
)

// begin returns a locked directory for backups, and an empty state.
func begin(t *testing.T) (directory, *fsm.State) {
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

// A client may nest manifests as deeply as it likes. A backup doesn't hold them all in memory.
func TestDeepManifests(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(256 << 10)) // a recursion ends the test
	dir, state := begin(t)
	const depth = 2000
	var d digest.Digest
	var entries []*raft.Log
	index := image.Index{}.Build()
	for i := range uint64(depth) {
		d = index.Digest
		put := fsm.PutManifest{Repo: "a", Digest: d, MediaType: fsm.TypeOCIIndex, Body: index.Body, Tags: []fsm.Tag{"1"}}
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
	r := &run{to: dir, listed: map[digest.Digest]int64{d: 1}} // a client has also pushed the last one as a blob
	if err := r.writeLayouts(t.Context(), state, dir); err != nil || len(r.listed) != depth {
		t.Errorf("it has %d manifests: %v", len(r.listed), err)
	}
}

// An index may list a signature that was deleted. Another repository with the same index keeps it.
func TestDeletedSignature(t *testing.T) {
	dir, state := begin(t)
	put := func(repo fsm.Repo, mediaType, body string) fsm.PutManifest {
		return fsm.PutManifest{
			Repo: repo, Digest: digest.FromString(body), MediaType: mediaType, Body: []byte(body), Tags: []fsm.Tag{"1"},
		}
	}
	signature := put("b", "application/x", fmt.Sprintf(`{"subject":{"digest":%q}}`, digest.FromString("an image")))
	index := put("a", fsm.TypeOCIIndex, fmt.Sprintf(`{"schemaVersion":2,"manifests":[{"digest":%q}]}`, signature.Digest))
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
	r := &run{to: dir, have: map[string]int64{}, listed: map[digest.Digest]int64{}}
	if err := r.writeLayouts(t.Context(), state, dir); err != nil || r.listed[signature.Digest] == 0 {
		t.Errorf("the signature is missing among %v: %v", r.listed, err)
	}
}
