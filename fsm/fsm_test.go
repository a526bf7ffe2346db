package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/test/kit/tier"
)

func TestManifestNeedsItsBlobs(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	put := image("team/app", []digest.Digest{blobDigest(1), blobDigest(2)}, "", "latest")

	_, err := do(t, s, put)
	var missing *MissingError
	if !errors.As(err, &missing) || len(missing.Digests) != 2 {
		t.Fatalf("pushing a manifest without its blobs = %v, want a MissingError with 2 digests", err)
	}

	must(t, s, LinkBlob{Repo: "team/app", Digest: blobDigest(1), Size: 1, Origin: "n1"})
	must(t, s, LinkBlob{Repo: "other", Digest: blobDigest(2), Size: 1, Origin: "n1"})
	if _, err := do(t, s, put); !errors.As(err, &missing) || len(missing.Digests) != 1 {
		t.Fatalf("pushing a manifest whose layer is only in another repository = %v, want a MissingError with 1 digest", err)
	}

	must(t, s, MountBlob{Repo: "team/app", From: "other", Digest: blobDigest(2)})
	must(t, s, put)
	if d, err := s.ResolveTag("team/app", "latest"); err != nil || d != put.Digest {
		t.Errorf("tag latest = %s, %v; want %s", d, err, put.Digest)
	}

	var needed *ReferencedError
	if _, err := do(t, s, DeleteBlob{Repo: "team/app", Digest: blobDigest(1)}); !errors.As(err, &needed) ||
		needed.Manifests[0] != put.Digest {
		t.Errorf("deleting a referenced blob = %v, want a ReferencedError that names the manifest", err)
	}

	must(t, s, DeleteManifest{Repo: "team/app", Digest: put.Digest})
	lost, err := s.BlobByDigest(blobDigest(1))
	if err != nil {
		t.Fatal(err)
	}

	drop := DeleteBlob{Repo: "team/app", Digest: blobDigest(1), Since: lost.Since}
	must(t, s, LinkBlob{Repo: "team/app", Digest: blobDigest(1), Size: 1, Origin: "n2"})
	if _, err := do(t, s, drop); !errors.Is(err, ErrConditionFailed) {
		t.Errorf("conditionally deleting a blob that was since uploaded again = %v, want ErrConditionFailed", err)
	}

	must(t, s, DeleteBlob{Repo: "team/app", Digest: blobDigest(1)})
	if _, err := s.ResolveTag("team/app", "latest"); !errors.Is(err, ErrManifestUnknown) {
		t.Errorf("resolving the tag of a deleted manifest = %v, want ErrManifestUnknown", err)
	}
	if h, err := s.History("team/app", "latest", 10); err != nil || len(h) != 2 || h[0].Digest != "" ||
		h[1].Digest != put.Digest {
		t.Errorf("history = %v, %v; want the deletion and then the push", h, err)
	}
}

// The state stores each command's result, so the list of missing digests must be bounded.
func TestMissingDigestsAreBounded(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	var blobs []digest.Digest
	for i := range 300 {
		blobs = append(blobs, blobDigest(i), blobDigest(i))
	}
	_, err := do(t, s, image("a", blobs, ""))
	var missing *MissingError
	if !errors.As(err, &missing) || len(missing.Digests) != maxMissing ||
		len(slices.Compact(slices.Clone(missing.Digests))) != maxMissing {
		t.Errorf("push without its blobs = %v, want a MissingError with %d distinct digests", err, maxMissing)
	}
}

func TestHistoryKeepsWhatCanBeUndone(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	length := func() int {
		h, err := s.History("a", "t", 1000)
		if now, _ := s.ResolveTag("a", "t"); err != nil || h[0].Digest != now {
			t.Fatalf("History failed (%v) or starts with another digest, want the tag's current digest first", err)
		}
		return len(h)
	}

	for i := range 130 {
		push(t, s, "a", []int{i}, "", "t")
	}
	if n := length(); n != 130 {
		t.Errorf("history entries after 130 pushes = %d, want 130", n)
	}

	for i := range 300 {
		push(t, s, "a", []int{200 + i%2}, "", "t")
	}
	if n := length(); n != 130+recentMoves {
		t.Errorf("history entries after 300 moves between two more images = %d, want %d", n, 130+recentMoves)
	}

	passHours(t, s, defaultUndo-1)
	if push(t, s, "a", []int{300}, "", "t"); length() < 130+recentMoves {
		t.Errorf("history entries within the undo period = %d, want at least %d", length(), 130+recentMoves)
	}

	passHours(t, s, 2)

	// Move the tag several times, because each move removes only a few expired history entries.
	for i := range 130/maxExpiredMoves + 1 {
		push(t, s, "a", []int{301 + i}, "", "t")
	}
	if got := length(); got != recentMoves {
		t.Errorf("entries after the undo period = %d, want %d", got, recentMoves)
	}
}

func TestFindTagsIgnoresCaseAndSkipsHiddenAndDeletedTags(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for _, repo := range []oci.Repo{"a", "gone", "hidden", "secret", "b"} {
		must(t, s, LinkBlob{Repo: repo, Digest: blobDigest(0), Size: 1})
		must(t, s, image(repo, []digest.Digest{blobDigest(0)}, "", "1.0-RC1", "1.0", "old-rc2"))
	}
	must(t, s, DeleteTags{Repo: "b", Tags: []TagAt{{Tag: "old-rc2"}}})
	must(t, s, DeleteRepository{Repo: "gone"})

	shown := func(r oci.Repo) bool { return r != "hidden" && r != "secret" }
	var found []string
	visit := func(r oci.Repo, tag oci.Tag) bool {
		found = append(found, string(r)+":"+string(tag))
		return len(found) < 3
	}

	if err := s.FindTags("Rc", shown, visit); err != nil ||
		!slices.Equal(found, []string{"a:1.0-RC1", "a:old-rc2", "b:1.0-RC1"}) {
		t.Errorf("FindTags(Rc) = %v, %v; want [a:1.0-RC1 a:old-rc2 b:1.0-RC1]", found, err)
	}

	if err := s.FindTags("", shown, visit); err != nil || len(found) != 4 {
		t.Errorf("tags visited = %v, %v; want the search to stop at the fourth", found, err)
	}

	tags, err := s.TagsOf("a", image("a", []digest.Digest{blobDigest(0)}, "").Digest, 2)
	if err != nil || !slices.Equal(tags, []oci.Tag{"1.0", "1.0-RC1"}) {
		t.Errorf("TagsOf = %v, %v; want [1.0 1.0-RC1]", tags, err)
	}
}

func TestTagsAndRepositoriesAreListedInPages(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	must(t, s, image("a", []digest.Digest{blobDigest(0)}, "", "A", "b", "a", "a-1", "a.1"))
	must(t, s, LinkBlob{Repo: "a/b", Digest: blobDigest(0), Size: 1})

	var all []oci.Tag
	after, more := "", true
	for more {
		var got []oci.Tag
		var err error
		if got, more, err = s.Tags("a", after, 2); err != nil || len(got) == 0 {
			t.Fatalf("page of tags = %v, %v; want at least one tag", got, err)
		}
		all, after = append(all, got...), string(got[len(got)-1])
	}
	if want := []oci.Tag{"A", "a", "a-1", "a.1", "b"}; !slices.Equal(all, want) {
		t.Errorf("tags of all pages = %v, want %v", all, want)
	}

	if got, more, err := s.Tags("a", "aa", 10); err != nil || more || !slices.Equal(got, []oci.Tag{"b"}) {
		t.Errorf("page after a nonexistent tag = %v, more: %v, %v; want only b", got, more, err)
	}
	if _, _, err := s.Tags("nobody", "", 10); !errors.Is(err, ErrNameUnknown) {
		t.Errorf("tags of an unknown repository: got %v, want ErrNameUnknown", err)
	}

	if got, _, err := s.Repositories("", "", 10); err != nil || !slices.Equal(got, []oci.Repo{"a", "a/b"}) {
		t.Errorf("repositories = %v, %v; want [a a/b]", got, err)
	}
}

func TestPageOfTagsAllocatesNoMoreInALargeRepository(t *testing.T) {
	allocationsAmong := func(total int) float64 {
		s := open(t, filepath.Join(t.TempDir(), "s"))
		must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})

		var tags []oci.Tag
		for i := range total {
			tags = append(tags, oci.Tag(fmt.Sprint("v", i)))
		}
		for batch := range slices.Chunk(tags, 50) {
			must(t, s, image("a", []digest.Digest{blobDigest(0)}, "", batch...))
		}

		return testing.AllocsPerRun(100, func() {
			if page, _, err := s.Tags("a", "v2", 10); err != nil || len(page) != 10 {
				t.Fatalf("page of tags = %v, %v; want ten tags", page, err)
			}
		})
	}

	// The larger tree is deeper, which costs a few allocations.
	small, large := allocationsAmong(50), allocationsAmong(1000)
	if large > 2*small {
		t.Errorf("a page takes %.0f allocations among 1,000 tags, want about the %.0f among 50", large, small)
	}
}

func TestReferrersComeFromSubjectsAndFallbackTags(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	base := image("a", []digest.Digest{blobDigest(0)}, "", "v1")
	must(t, s, base)

	own := image("a", []digest.Digest{blobDigest(0)}, base.Digest)
	if got := must(t, s, own).(PutManifestResult); got.Subject != base.Digest {
		t.Errorf("subject in the result = %s, want %s", got.Subject, base.Digest)
	}

	plain := image("a", []digest.Digest{blobDigest(0), blobDigest(0)}, "")
	must(t, s, plain)
	index := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"manifests":[
		{"mediaType":%q,"digest":%q,"size":3,"artifactType":"x/y"},{"mediaType":%q,"digest":%q,"size":4}]}`,
		oci.TypeOCIIndex, oci.TypeOCIManifest, plain.Digest, oci.TypeOCIManifest, own.Digest)
	fallback := oci.Tag("sha256-" + base.Digest.Encoded())
	must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(index), MediaType: oci.TypeOCIIndex, Body: index,
		Tags: []oci.Tag{fallback}})

	list := func(kind string) []oci.Descriptor { return referrers(t, s, base.Digest, kind) }
	if got := list(""); len(got) != 2 {
		t.Errorf("got %d referrers, want 2: %v", len(got), got)
	}
	if got := list("x/y"); len(got) != 1 || got[0].Digest != plain.Digest {
		t.Errorf("referrers of type x/y = %v, want only the manifest that the index lists with that type", got)
	}

	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: fallback}}})
	if got := list(""); len(got) != 1 || got[0].Digest != own.Digest || got[0].Annotations["a"] != "1" {
		t.Errorf("referrers after deleting the fallback tag = %v, want only the manifest with a subject, "+
			"with its annotations", got)
	}

	must(t, s, DeleteManifest{Repo: "a", Digest: own.Digest})
	if got := list(""); len(got) != 0 {
		t.Errorf("referrers after deleting the manifest = %v, want none", got)
	}
}

// A deleted manifest is no longer a referrer, even if an index still lists it.
func TestDeletedReferrerIsNotListed(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	own, plain := image("a", []digest.Digest{blobDigest(0)}, blobDigest(9)),
		image("a", []digest.Digest{blobDigest(0), blobDigest(0)}, "")
	must(t, s, own)
	must(t, s, plain)

	index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[
		{"mediaType":"m","digest":%q,"size":3,"artifactType":"x/y"},{"mediaType":"m","digest":%q,"size":4}]}`,
		plain.Digest, own.Digest)
	fallback := oci.Tag("sha256-" + blobDigest(9).Encoded())
	must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(index), MediaType: oci.TypeOCIIndex, Body: index,
		Tags: []oci.Tag{fallback}})

	for _, step := range []struct {
		c    Command
		want int
	}{
		{DeleteManifest{Repo: "a", Digest: own.Digest}, 1}, {own, 2},
	} {
		must(t, s, step.c)
		if got := referrers(t, s, blobDigest(9), ""); len(got) != step.want {
			t.Errorf("referrers after %T = %v, want %d", step.c, got, step.want)
		}
	}

	if got := referrers(t, s, blobDigest(9), "x/y"); len(got) != 1 || got[0].Digest != plain.Digest {
		t.Errorf("referrers of type x/y = %v, want only %s", got, plain.Digest)
	}
}

// A manifest without a mediaType field can be pushed with several types, and keeps the first. Otherwise, anyone who can
// push could break the image for clients, or make garbage collection remove blobs that only the first type references.
func TestManifestKeepsItsFirstMediaType(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	body := fmt.Appendf(nil, `{"artifactType":"c","base":%q,"subject":{"digest":%q}}`, blobDigest(0), blobDigest(9))
	put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body, Tags: []oci.Tag{"t"}}
	must(t, s, put)

	put.MediaType = "x/z"
	if _, err := do(t, s, put); !errors.Is(err, ErrMediaType) {
		t.Errorf("push with another media type = %v, want ErrMediaType", err)
	}

	must(t, s, DeleteManifest{Repo: "a", Digest: put.Digest})
	must(t, s, put)
	if m, err := s.StatManifest("a", put.Digest); err != nil || m.MediaType != "x/z" {
		t.Errorf("manifest after a deletion and a new push = %+v, %v; want the type x/z", m, err)
	}

	var needed *ReferencedError
	if _, err := do(t, s, DeleteBlob{Repo: "a", Digest: blobDigest(0)}); !errors.As(err, &needed) {
		t.Errorf("deleting a referenced blob = %v, want a ReferencedError", err)
	}
	if got := referrers(t, s, blobDigest(9), "c"); len(got) != 1 || got[0].MediaType != "x/z" {
		t.Errorf("referrers = %+v, want one of type x/z", got)
	}
	if c, err := s.Counts(); err != nil || c.Manifests != 1 || c.Tags != 1 {
		t.Errorf("counts = %+v, %v; want 1 manifest and 1 tag", c, err)
	}

	checkConsistent(t, s)
}

// Paging through referrers with an artifact type filter must return exactly the referrers of that type, in order.
func TestPagedReferrersAreFilteredByArtifactType(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	var want []string
	for i := range 12 {
		kind := []string{"a/b", `a/b\u0000`, "c/d"}[i%3]
		body := fmt.Appendf(nil, `{"n":%d,"artifactType":"%s","subject":{"digest":%q}}`, i, kind, blobDigest(9))
		p := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body}
		must(t, s, p)
		if kind == "a/b" {
			want = append(want, p.Digest.String())
		}
	}
	slices.Sort(want)

	var got []string
	for after, more := "", true; more; {
		more = false
		err := s.Referrers("a", blobDigest(9), ReferrerQuery{ArtifactType: "a/b", After: after}, func(d oci.Descriptor) bool {
			got, after = append(got, d.Digest.String()), d.Digest.String()
			more = len(got)%3 == 0 // the page is full
			return !more
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	if !slices.Equal(got, want) {
		t.Errorf("referrers of all pages = %v, want %v", got, want)
	}
	if got := referrers(t, s, blobDigest(9), "no/such"); len(got) != 0 {
		t.Errorf("referrers of an unknown type = %v, want none", got)
	}
}

func TestRepeatedCommandGetsTheFirstAnswer(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	apply := func(index uint64, id CommandID, c Command) error {
		data, err := Encode(id, c)
		if err != nil {
			t.Fatal(err)
		}
		_, err = DecodeResult(s.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: data}).([]byte))
		return err
	}

	invite, created := RedeemInvite{Hash: []byte("h")}, CreateInvite{Hash: []byte("h"), Lifetime: 5}
	if err := apply(1, CommandID{Node: "n", Epoch: 1, Seq: 1}, created); err != nil {
		t.Fatal(err)
	}

	for i := range uint64(3) {
		if err := apply(2+i, CommandID{Node: "n", Epoch: 1, Seq: 2}, invite); err != nil {
			t.Errorf("attempt %d of the same command = %v, want success", i, err)
		}
	}

	if err := apply(5, CommandID{Node: "n", Epoch: 1, Seq: 3, Done: 2}, invite); !errors.Is(err, ErrInviteUnknown) {
		t.Errorf("redeeming the invite with a new command = %v, want ErrInviteUnknown", err)
	}
	if err := apply(6, CommandID{Node: "n", Epoch: 1, Seq: 2}, invite); !errors.Is(err, ErrStale) {
		t.Errorf("repeating a command that its sender has finished = %v, want ErrStale", err)
	}

	if err := apply(7, CommandID{Node: "n", Epoch: 2, Seq: 1}, SetSetting{Key: "k", Value: "v"}); err != nil {
		t.Errorf("first command of a new epoch = %v, want success", err)
	}

	late := SetSetting{Key: "k", Value: "old"}
	if err := apply(8, CommandID{Node: "n", Epoch: 1, Seq: 9}, late); !errors.Is(err, ErrStale) {
		t.Errorf("command from the previous epoch = %v, want ErrStale", err)
	}
}

func TestBootRefusesAReusedOrOlderEpoch(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, BootNode{ID: "n", Epoch: 3, Nonce: "a"})
	must(t, s, BootNode{ID: "n", Epoch: 3, Nonce: "a"})
	var used *EpochError
	if _, err := do(t, s, BootNode{ID: "n", Epoch: 3, Nonce: "b"}); !errors.As(err, &used) || used.Known != 3 {
		t.Errorf("boot with the same epoch and another nonce = %v, want an EpochError with epoch 3", err)
	}
	if _, err := do(t, s, BootNode{ID: "n", Epoch: 2, Nonce: "a"}); !errors.As(err, &used) {
		t.Errorf("boot with an older epoch = %v, want an EpochError", err)
	}
}

func TestDeletingAManifestWithTooManyTagsIsRefused(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "s"))
	put := image("a", []digest.Digest{blobDigest(0)}, "")
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1, Origin: "n"})
	for i := range maxTagsDeleted + 1 {
		put.Tags = append(put.Tags, oci.Tag(fmt.Sprint("t", i)))
	}
	must(t, s, put)
	if _, err := do(t, s, DeleteManifest{Repo: "a", Digest: put.Digest}); !errors.Is(err, ErrTooManyTags) {
		t.Errorf("deleting a manifest with too many tags = %v, want ErrTooManyTags", err)
	}
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "t0"}}})
	must(t, s, DeleteManifest{Repo: "a", Digest: put.Digest})
}

func TestUnknownCommandHaltsTheState(t *testing.T) {
	s, fatal := openExpectingHalt(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, BootNode{ID: "n1", Version: "v1.0.0"})
	before := s.AppliedIndex()
	s.Apply(&raft.Log{Index: before + 1, Type: raft.LogCommand, Data: []byte{200, 1, 2}})
	var unknown *UnknownCommandError
	if !errors.As(*fatal, &unknown) || unknown.Type != 200 {
		t.Errorf("fatal error = %v, want an UnknownCommandError for type 200", *fatal)
	}
	// Raft delivers the next entry even after the state has halted. Apply must return an error for it, because a byte
	// slice would count as a successful result.
	answer := s.Apply(&raft.Log{Index: before + 2, Type: raft.LogCommand})
	if err, ok := answer.(error); !ok || !errors.Is(err, ErrHalted) || s.AppliedIndex() != before {
		t.Errorf("Apply on a halted state = %v, want ErrHalted and an unchanged applied index", answer)
	}
	if _, err := s.Snapshot(); !errors.Is(err, ErrHalted) {
		t.Errorf("Snapshot of a halted state = %v, want ErrHalted", err)
	}
}

// A batch that could not be written is applied after a restart.
func TestFailedWriteLosesNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, fatal := openExpectingHalt(t, path)
	must(t, s, SetSetting{Key: "k", Value: "v"})
	want := content(t, s)

	if err := s.db.Close(); err != nil { // Closing the database simulates a failed disk.
		t.Fatal(err)
	}

	data, err := Encode(CommandID{}, SetSetting{Key: "k", Value: "w"})
	if err != nil {
		t.Fatal(err)
	}
	l := &raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: data}
	if _, ok := s.Apply(l).(error); !ok || *fatal == nil {
		t.Errorf("Apply with a failed disk: fatal error = %v, want both an error result and a fatal error", *fatal)
	}

	again := open(t, path)
	compare(t, "reopened", want, content(t, again))
	again.Apply(l)
	if v, err := again.Setting("k"); err != nil || v != "w" {
		t.Errorf("setting after applying the entry again = %q, %v; want w", v, err)
	}
}

func TestNewerStateIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "newer")
	newer, err := Open(Config{Path: path})
	if err != nil {
		t.Fatal(err)
	}

	configure(newer)
	err = newer.db.Update(func(tx *bolt.Tx) error {
		(&writer{tx: tx}).putNumber(keyFormat, Level+1)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	_, data := snapshotOf(t, newer)
	if err := newer.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := Open(Config{Path: path}); !errors.Is(err, ErrNewerState) {
		t.Errorf("opening a newer state = %v, want ErrNewerState", err)
	}

	s, fatal := openExpectingHalt(t, filepath.Join(t.TempDir(), "s"))
	if err := install(s, data); !errors.Is(err, ErrNewerState) ||
		!errors.Is(*fatal, ErrNewerState) {
		t.Errorf("installing a newer state = %v, fatal error = %v; want ErrNewerState for both", err, *fatal)
	}
}
