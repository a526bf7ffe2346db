package fsm

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/tier"
)

// Garbage collection keeps everything that is reachable from a tag, and removes the rest when its lease expires.
func TestSweepRemovesOnlyUnreachableContent(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	expireUntagged(t, s)

	old := push(t, s, "a", []int{0, 1}, "", "latest")
	signature := push(t, s, "a", []int{2}, old)
	cosign := push(t, s, "a", []int{3}, "", oci.Tag("sha256-"+old.Encoded()+".sig"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(4), Size: 1})

	passHours(t, s, uploadLease+1)
	if got := blobs(t, s, "a"); !slices.Equal(got, []int{0, 1, 2, 3}) {
		t.Errorf("blobs a day after the push = %v, want [0 1 2 3]", got)
	}

	now := push(t, s, "a", []int{1, 5}, "", "latest")
	passHours(t, s, defaultUndo-1)
	for _, d := range []digest.Digest{old, signature, cosign, now} {
		if _, err := s.StatManifest("a", d); err != nil {
			t.Errorf("a manifest is gone before the end of the undo period: %v", err)
		}
	}

	passHours(t, s, 2*defaultUndo+2*uploadLease)
	if got := blobs(t, s, "a"); !slices.Equal(got, []int{1, 5}) {
		t.Errorf("blobs after all leases have expired = %v, want [1 5]", got)
	}
	if c, err := s.Counts(); err != nil || c.Manifests != 1 || c.Tags != 1 {
		t.Errorf("counts = %+v, %v; want 1 manifest and 1 tag", c, err)
	}
	if c, err := s.GCStats(); err != nil || c.TotalFreed != 1+1+4+8 {
		t.Errorf("garbage collection statistics = %+v, %v; want 14 bytes freed in total", c, err)
	}
}

// Garbage collection must keep the blobs that unusual manifests reference: indexes that list layers (as BuildKit's
// caches do), images with foreign layers, and artifacts of other media types.
func TestReferencesOfUnusualManifestsAreKept(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i, m := range []struct{ mediaType, body string }{
		{oci.TypeOCIIndex, `{"schemaVersion":2,"manifests":[
			{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip","digest":%q,"size":1}]}`},
		{oci.TypeOCIManifest, `{"schemaVersion":2,"config":{"mediaType":"c","digest":%[1]q,"size":1},"layers":[
			{"mediaType":"application/vnd.oci.image.layer.nondistributable.v1.tar","digest":%[1]q,"size":1}]}`},
		{"application/vnd.oci.artifact.manifest.v1+json", `{"blobs":[{"digest":%q}]}`},
	} {
		body := fmt.Appendf(nil, m.body, blobDigest(i))
		put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: m.mediaType, Body: body,
			Tags: []oci.Tag{oci.Tag(fmt.Sprint("t", i))}}
		if _, err := do(t, s, put); err == nil && i < 2 {
			t.Errorf("pushing a manifest of type %s succeeded although its layer is missing, want an error", m.mediaType)
		}

		must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(i), Size: 1})
		must(t, s, put)
	}

	passHours(t, s, 2*defaultUndo)
	if got := blobs(t, s, "a"); !slices.Equal(got, []int{0, 1, 2}) {
		t.Errorf("blobs after garbage collection = %v, want [0 1 2]", got)
	}
}

// Once a client has been told that a layer exists, it has at least half a day to push the manifest.
func TestRenewedLeaseKeepsAnUnreferencedBlob(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	passHours(t, s, uploadLease/2-1)

	soon := func() bool {
		soon, err := s.EndsSoon("a", blobDigest(0), true)
		if err != nil {
			t.Fatal(err)
		}
		return soon
	}
	if soon() {
		t.Error("EndsSoon in the first half of the lease = true, want false")
	}

	passHours(t, s, 1)
	if !soon() {
		t.Error("EndsSoon in the second half of the lease = false, want true")
	}

	passHours(t, s, 1) // Renew has an effect only from the next hour on.
	must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: blobDigest(0), Blob: true}}})
	passHours(t, s, uploadLease-1)
	if got := blobs(t, s, "a"); soon() != true || len(got) != 1 {
		t.Errorf("blobs in the last hour of the renewed lease = %v, want one whose lease ends soon", got)
	}

	if passHours(t, s, 1); len(blobs(t, s, "a")) != 0 {
		t.Error("the unreferenced blob still exists after its lease expired, want it removed")
	}
	if r, _, err := s.Repositories("", "", 10); err != nil || len(r) != 0 {
		t.Errorf("repositories = %v, %v; want the empty repository removed", r, err)
	}
}

// Nothing expires when the leader's clock jumps by years, or when a new leader repeats the sweep for an hour.
func TestClockJumpsRemoveNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "a", []int{0}, "", "t")
	push(t, s, "a", []int{1}, "", "t")

	for range 3 {
		data, err := Encode(CommandID{}, firstBatch(Sweep{Hour: 1}))
		if err != nil {
			t.Fatal(err)
		}
		s.Apply(&raft.Log{Index: s.AppliedIndex() + 1, Term: 1, Data: data, AppendedAt: time.UnixMilli(9e12)})
	}

	if _, err := do(t, s, firstBatch(Sweep{Hour: 9999})); !errors.Is(err, ErrConditionFailed) {
		t.Errorf("sweep that skips hours = %v, want ErrConditionFailed", err)
	}
	if got := blobs(t, s, "a"); len(got) != 2 {
		t.Errorf("blobs = %v, want both", got)
	}
	if hour, err := s.Hour(); err != nil || hour != 1 {
		t.Errorf("cluster hour = %d, %v; want 1", hour, err)
	}
}

// visibleState returns what clients can read of a repository.
func visibleState(t *testing.T, s *Machine, r oci.Repo) map[string]string {
	t.Helper()

	out := make(map[string]string)
	tags, _, err := s.Tags(r, "", 1000)
	for _, tag := range tags {
		d, failed := s.ResolveTag(r, tag)
		m, unread := s.Manifest(r, d)
		err = errors.Join(err, failed, unread)
		out["tag "+string(tag)] = string(m.Body)
	}

	for i := range 10 {
		for _, d := range referrersOf(t, s, r, blobDigest(i)) {
			out["referrer "+d.Digest.String()] = fmt.Sprint(d)
		}
	}
	if err != nil && !errors.Is(err, ErrNameUnknown) {
		t.Fatal(err)
	}

	out["blobs"] = fmt.Sprint(blobs(t, s, r))
	return out
}

func referrersOf(t *testing.T, s *Machine, r oci.Repo, subject digest.Digest) (out []oci.Descriptor) {
	t.Helper()
	err := s.Referrers(r, subject, ReferrerQuery{}, func(d oci.Descriptor) bool {
		out = append(out, d)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// pushIndex stores an index with one image, under the tag x of the repository a.
func pushIndex(t *testing.T, s *Machine) digest.Digest {
	t.Helper()
	child := push(t, s, "a", []int{1}, "")
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":1}]}`,
		oci.TypeOCIManifest, child)
	put := PutManifest{
		Repo: "a", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: []oci.Tag{"x"},
	}
	must(t, s, put)
	return put.Digest
}

type deletion struct {
	delete, restore func(s *Machine, d digest.Digest) error
}

// deletions returns the ways to delete what pushIndex stores, each with its restoration.
func deletions(t *testing.T) map[string]deletion {
	return map[string]deletion{
		"a tag": {
			func(s *Machine, _ digest.Digest) error {
				_, err := do(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "x"}}})
				return err
			},
			func(s *Machine, d digest.Digest) error {
				_, err := do(t, s, RestoreManifest{Repo: "a", Digest: d, Tags: []oci.Tag{"x"}})
				return err
			},
		},
		"a manifest, then its parts": {
			func(s *Machine, d digest.Digest) error {
				m, err := s.Manifest("a", d)
				if err != nil {
					return err
				}
				p, err := oci.ParseManifest(m.MediaType, m.Body)
				must(t, s, DeleteManifest{Repo: "a", Digest: d})
				must(t, s, DeleteManifest{Repo: "a", Digest: p.Manifests[0].Digest})
				must(t, s, DeleteBlob{Repo: "a", Digest: blobDigest(1)})
				return err
			},
			func(s *Machine, d digest.Digest) error {
				var missing *MissingError
				_, err := do(t, s, RestoreManifest{Repo: "a", Digest: d, Tags: []oci.Tag{"x"}})
				if !errors.As(err, &missing) {
					return fmt.Errorf("restoring an index without its image = %w, want a MissingError", err)
				}
				must(t, s, RestoreManifest{Repo: "a", Digest: missing.Digests[0]})
				_, err = do(t, s, RestoreManifest{Repo: "a", Digest: d, Tags: []oci.Tag{"x"}})
				return err
			},
		},
		"a repository": {
			func(s *Machine, _ digest.Digest) error { _, err := do(t, s, DeleteRepository{Repo: "a"}); return err },
			func(s *Machine, _ digest.Digest) error {
				_, err := do(t, s, RestoreRepository{Repo: "a", As: "a"})
				return err
			},
		},
	}
}

// Every kind of deletion can be undone completely until the undo period ends.
func TestDeletionsCanBeUndoneWithinTheUndoPeriod(t *testing.T) {
	for name, test := range deletions(t) {
		t.Run(name, func(t *testing.T) {
			s := open(t, filepath.Join(t.TempDir(), "s"))
			d := pushIndex(t, s)
			push(t, s, "a", []int{2}, blobDigest(3), "other")
			before := visibleState(t, s, "a")

			if err := test.delete(s, d); err != nil {
				t.Fatal(err)
			}
			if now := visibleState(t, s, "a"); now["tag x"] != "" {
				t.Error("the tag x still resolves after the deletion, want it gone")
			}

			passHours(t, s, defaultUndo)
			if err := test.restore(s, d); err != nil {
				t.Fatal(err)
			}
			if now := visibleState(t, s, "a"); !maps.Equal(now, before) {
				t.Errorf("restored repository = %v\nwant %v", now, before)
			}
			checkConsistent(t, s)

			if err := test.delete(s, d); err != nil {
				t.Fatal(err)
			}
			passHours(t, s, defaultUndo+1)
			if err := test.restore(s, d); err == nil {
				t.Error("the restore succeeded after the undo period, want an error")
			}
		})
	}
}

// A deleted repository is removed in batches, so that other commands can run in between.
func TestLargeRepositoryIsRemovedInBatches(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	s := open(t, filepath.Join(t.TempDir(), "s"))
	s.db.NoSync = true
	const tags = 20_000
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	put := image("a", []digest.Digest{blobDigest(0)}, "")
	for i := range tags {
		put.Tags = append(put.Tags, oci.Tag(fmt.Sprint("t", i)))
	}
	must(t, s, put)

	all := RestoreManifest{Repo: "a", Digest: put.Digest, Tags: put.Tags}
	if _, err := do(t, s, all); !errors.Is(err, ErrTooManyTags) {
		t.Errorf("restoring %d tags in one command = %v, want ErrTooManyTags", tags, err)
	}

	must(t, s, DeleteRepository{Repo: "a"})
	if c, err := s.Counts(); err != nil || c.Tags+c.Manifests+c.Repositories != 0 {
		t.Errorf("counts after the deletion = %+v, %v; want no tags, manifests or repositories", c, err)
	}

	must(t, s, RestoreRepository{Repo: "a", As: "b"})
	if c, err := s.Counts(); err != nil || c.Tags != tags {
		t.Errorf("counts after the restore = %+v, %v; want %d tags", c, err, tags)
	}

	must(t, s, DeleteRepository{Repo: "b"})
	steps := 0
	for more := true; more; steps++ {
		more = must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1, Trash: true})).(SweepBatchResult).Swept.More
		if _, err := do(t, s, RestoreRepository{Repo: "b", As: "b"}); !errors.Is(err, ErrNameUnknown) {
			t.Fatalf("restoring a partly removed repository = %v, want ErrNameUnknown", err)
		}
		all := func(oci.Repo) bool { return true }
		if list, _, err := s.DeletedRepositories("**", "", 10, all); err != nil || len(list) > 0 {
			t.Fatalf("deleted repositories during the removal = %v, %v; want none", list, err)
		}
	}

	if c, err := s.Counts(); err != nil || c != (Counts{}) || steps < tags/sweepSize {
		t.Errorf("counts = %+v, %v after %d batches; want zero after at least %d", c, err, steps, tags/sweepSize)
	}
	checkConsistent(t, s)
}

// The trash may hold a million repositories of the same name. A restore must not read them all, because all other
// changes wait for it.
func TestRestoreReadsFewDeletedRepositories(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i := range 200 {
		must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(i), Size: 1})
		must(t, s, DeleteRepository{Repo: "a"})
	}
	undone := errors.New("undone")
	err := s.db.Update(func(tx *bolt.Tx) error {
		c := newChange(tx)
		_, err := RestoreRepository{Repo: "a", As: "a"}.apply(c)
		if err != nil || len(c.repos) > 1 {
			t.Errorf("the restore read %d repositories and returned %v, want at most one and no error", len(c.repos), err)
		}
		return undone
	})
	if !errors.Is(err, undone) {
		t.Errorf("Update = %v, want the error that rolls it back", err)
	}
}

// The counts must stay correct if the content of a deleted repository expires before the repository itself does.
func TestCountsStayCorrectWhenADeletedRepositorysContentExpires(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "b", []int{1}, "", "x")
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	must(t, s, DeleteRepository{Repo: "a"})
	passHours(t, s, defaultUndo+2)
	if c, err := s.Counts(); err != nil || c.Repositories != 1 || c.Blobs != 1 {
		t.Errorf("counts = %+v, %v; want 1 repository and 1 blob", c, err)
	}
}

// If several deleted repositories have the same name, a restore must pick the one that was deleted last, even if it was
// created first.
func TestRestorePicksTheMostRecentlyDeletedRepository(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	last := push(t, s, "a", []int{0}, "", "x")
	must(t, s, RenameRepository{Repo: "a", To: "b"})
	push(t, s, "a", []int{1}, "", "x")
	must(t, s, DeleteRepository{Repo: "a"})
	must(t, s, RenameRepository{Repo: "b", To: "a"})
	must(t, s, DeleteRepository{Repo: "a"})
	must(t, s, RestoreRepository{Repo: "a", As: "a"})
	if d, err := s.ResolveTag("a", "x"); d != last {
		t.Errorf("tag x has the wrong digest after the restore (error: %v), want that of the repository deleted last", err)
	}
}

// A manifest is pushed and deleted twice: first with an unknown media type, under which it references a blob, and then
// as an index, under which it doesn't. Garbage collection must still remove the blob.
func TestPushWithAnotherMediaTypeLeaksNoBlobs(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	body := fmt.Appendf(nil, `{"schemaVersion":2,"annotations":{"base":%q}}`, blobDigest(1))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1})
	put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), Body: body, Tags: []oci.Tag{"x"}}
	for _, put.MediaType = range []string{"x/y", oci.TypeOCIIndex} {
		must(t, s, put)
		must(t, s, DeleteManifest{Repo: "a", Digest: put.Digest})
		passHours(t, s, uploadLease+1)
	}
	if got := blobs(t, s, "a"); len(got) > 0 {
		t.Errorf("blobs after garbage collection = %v, want none", got)
	}
}

// Blobs that clients delete during a backup disappear from their repository, but stay in the state until the backup
// ends.
func TestBackupKeepsDeletedBlobs(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	body := fmt.Appendf(nil, `{"schemaVersion":2,"annotations":{"base":%q}}`, blobDigest(1))
	put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), Body: body, MediaType: "x/y"}
	for i := range 3 {
		must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(i), Size: 1})
	}
	must(t, s, put)
	must(t, s, DeleteManifest{Repo: "a", Digest: put.Digest})

	must(t, s, Hold{Hours: 2})
	for i := range 3 {
		must(t, s, DeleteBlob{Repo: "a", Digest: blobDigest(i)})
	}

	put.MediaType = oci.TypeOCIIndex // As an index, the manifest doesn't reference the blob.
	must(t, s, put)
	must(t, s, DeleteManifest{Repo: "a", Digest: put.Digest})
	other := fmt.Appendf(nil, `{"base":%q}`, blobDigest(2))
	must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(other), Body: other, MediaType: "x/y"})

	passHours(t, s, 1)
	for i := range 3 {
		if _, err := s.BlobByDigest(blobDigest(i)); err != nil {
			t.Errorf("a deleted blob was removed during the backup: %v", err)
		}
	}
	if got := blobs(t, s, "a"); len(got) > 0 {
		t.Errorf("blobs visible in the repository after their deletion = %v, want none", got)
	}

	must(t, s, Hold{})
	passHours(t, s, 1)
	for i := range 3 {
		if _, err := s.BlobByDigest(blobDigest(i)); !errors.Is(err, ErrBlobUnknown) {
			t.Errorf("looking up a deleted blob after the backup = %v, want ErrBlobUnknown", err)
		}
	}
}

// An index can be pushed long after its images, even if the undo period is short.
func TestShortUndoKeepsPartsOfAPush(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(Policy{Pattern: "**", Undo: 1}))
	image := push(t, s, "a", []int{0}, "")
	passHours(t, s, uploadLease-1)
	soon, err := s.EndsSoon("a", image, false)
	if _, gone := s.StatManifest("a", image); gone != nil || !soon || err != nil {
		t.Errorf("StatManifest = %v, EndsSoon = %t, %v; want an existing image whose lease ends soon", gone, soon, err)
	}
}

func TestPoliciesEnforceImmutabilityQuotasAndUndo(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(Policy{Pattern: "**", Immutable: pattern.NewTagList("v*"), Quota: 4_000_000}))
	must(t, s, setPolicy(Policy{Pattern: "team/**", Undo: 1, Quota: 2_000_000}))
	first := push(t, s, "team/a", []int{0}, "", "v1", "latest")
	must(t, s, LinkBlob{Repo: "team/a", Digest: blobDigest(1), Size: 2})
	other := image("team/a", []digest.Digest{blobDigest(1)}, "", "v1")
	if _, err := do(t, s, other); !errors.Is(err, ErrTagImmutable) {
		t.Errorf("moving an immutable tag = %v, want ErrTagImmutable", err)
	}
	other.Tags = []oci.Tag{oci.Tag("sha256-" + first.Encoded()), "latest"}
	must(t, s, other)
	must(t, s, DeleteTags{Repo: "team/a", Tags: []TagAt{{Tag: "v1"}}, Force: true})

	must(t, s, LinkBlob{Repo: "team/b", Digest: blobDigest(4), Size: 1_600_000})
	if _, err := do(t, s, LinkBlob{Repo: "team/c", Digest: blobDigest(3), Size: 800_000}); !errors.Is(err, ErrQuota) {
		t.Errorf("upload above the quota = %v, want ErrQuota", err)
	}
	if _, err := do(t, s, MountBlob{Repo: "team/a", From: "team/b", Digest: blobDigest(4)}); !errors.Is(err, ErrQuota) {
		t.Errorf("mount above the quota = %v, want ErrQuota", err)
	}
	must(t, s, LinkBlob{Repo: "team/b", Digest: blobDigest(4), Size: 1_600_000}) // The blob is already counted.
	must(t, s, LinkBlob{Repo: "c", Digest: blobDigest(3), Size: 800_000})
	must(t, s, RenameRepository{Repo: "team/b", To: "b"})
	must(t, s, LinkBlob{Repo: "team/a", Digest: blobDigest(3), Size: 800_000})
	large := fmt.Appendf(nil, `{"x":"%s"}`, strings.Repeat(" ", 1_200_000))
	must(t, s, LinkBlob{Repo: "c", Digest: blobDigest(5), Size: 400_000})
	must(t, s, DeleteRepository{Repo: "b"})
	for name, c := range map[string]Command{
		"manifest": PutManifest{Repo: "team/a", Digest: digest.FromBytes(large), MediaType: "application/x", Body: large},
		"restored": RestoreRepository{Repo: "b", As: "team/b"},
		"renamed":  RenameRepository{Repo: "c", To: "team/c"},
	} {
		if _, err := do(t, s, c); !errors.Is(err, ErrQuota) {
			t.Errorf("%s above the quota: got %v, want ErrQuota", name, err)
		}
	}
	must(t, s, RestoreRepository{Repo: "b", As: "b"})
	checkConsistent(t, s)
	passHours(t, s, 2+uploadLease)
	if _, err := s.StatManifest("team/a", first); !errors.Is(err, ErrManifestUnknown) {
		t.Errorf("StatManifest of a replaced image after its undo period = %v, want ErrManifestUnknown", err)
	}
	for _, bad := range []Policy{{}, {Pattern: "a*"}, {Pattern: "/**"}, {Pattern: "a", Quota: -1},
		{Pattern: "a", Immutable: pattern.NewTagList("[")}} {
		if _, err := do(t, s, setPolicy(bad)); !errors.Is(err, ErrPolicyInvalid) {
			t.Errorf("setting the policy %+v = %v, want ErrPolicyInvalid", bad, err)
		}
	}
}

// A client may nest manifests to any depth. The Why query returns only a part of the chain.
func TestQueriesHandleDeeplyNestedManifests(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "s"))
	s.db.NoSync = true
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	d := blobDigest(0)
	for range 2000 {
		body := fmt.Appendf(nil, `{"of":"%s"}`, d)
		d = digest.FromBytes(body)
		must(t, s, PutManifest{Repo: "a", Digest: d, MediaType: "application/x", Body: body})
	}
	if why, err := s.Why(blobDigest(0)); err != nil || len(why) != 1 || len(why[0].Path) != maxNested {
		t.Errorf("Why = %v, %v; want one reason with a path of %d manifests", why, err, maxNested)
	}
	if days, err := s.Reclaimable("a"); err != nil || len(days) != 1 {
		t.Errorf("Reclaimable = %v, %v; want one entry", days, err)
	}
}

// Manifests may reference blobs that the repository lacks. Reclaimable must not allocate memory for each of them.
func TestReclaimableAllocatesLittleForMissingBlobs(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "s"))
	s.db.NoSync = true
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 7})
	for i := range 10 {
		body := fmt.Appendf(nil, `{"of":"%s`, blobDigest(0))
		for n := range oci.MaxReferences - 1 {
			body = fmt.Appendf(body, " %s", blobDigest(1+i*oci.MaxReferences+n))
		}
		body = append(body, `"}`...)
		must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "application/x", Body: body})
	}
	var days []Reclaimable
	var err error
	allocations := testing.AllocsPerRun(1, func() { days, err = s.Reclaimable("a") })
	if err != nil || len(days) != 1 || days[0].Bytes != 7 || allocations > oci.MaxReferences {
		t.Errorf("Reclaimable = %v, %v with %.0f allocations; want one entry of 7 bytes with at most %d",
			days, err, allocations, oci.MaxReferences)
	}
}
