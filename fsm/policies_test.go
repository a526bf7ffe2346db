package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/diff"
)

// A quota check looks at every upload on the node. Deeply nested repository names must not slow it down.
func TestQuotasLookAtUploadsCheaply(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	deep := oci.Repo(strings.Repeat("a/", 127) + "a")

	for pattern, want := range map[string]map[oci.Repo]bool{
		"**":     {"a": true, "a/b": true, deep: true},
		"a/**":   {"a": false, "ab": false, "a/b": true, deep: true, "b/a/b": false},
		"a/a/**": {"a": false, "a/a": false, "a/ab": false, "a/a/b": true, deep: true},
		"a":      {"a": true, "ab": false, "a/b": false},
	} {
		must(t, s, setPolicy(Policy{Pattern: pattern, Quota: 1 << 30}))
		in := oci.Repo(strings.Replace(pattern, "**", "x/y", 1))
		calls := 0
		err := s.CheckQuota(in, false, func(to func(oci.Repo) bool) int64 {
			calls++
			for repo, matches := range want {
				if to(repo) != matches {
					t.Errorf("%s: the quota of %s counts uploads to %.10s: %t, want %t", in, pattern, repo, !matches, matches)
				}
			}
			if n := testing.AllocsPerRun(10, func() { to(deep) }); n > 0 {
				t.Errorf("%s: matching an upload takes %v allocations, want 0", pattern, n)
			}
			return 0
		})
		if err != nil {
			t.Error(err)
		}
		if calls != 1 {
			t.Errorf("%s: the quota check looked at the uploads %d times, want once", pattern, calls)
		}

		must(t, s, removePolicy(pattern))
	}
}

// Deleting a manifest must look up the repository's policies once, not once per tag. A name with 127 parts matches 128
// patterns, so lookups for thousands of tags would block all other changes for seconds.
func TestDeletionLooksUpPoliciesOnce(t *testing.T) {
	allocations := func(r oci.Repo) uint64 {
		s := open(t, filepath.Join(t.TempDir(), "s"))
		must(t, s, setPolicy(Policy{Pattern: "other", Quota: 1}))
		var tags []oci.Tag
		for i := range 1000 {
			tags = append(tags, oci.Tag(fmt.Sprint("t", i)))
		}
		d := push(t, s, r, []int{0}, "", tags...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		must(t, s, DeleteManifest{Repo: r, Digest: d})
		runtime.ReadMemStats(&after)
		return after.Mallocs - before.Mallocs
	}
	if short, deep := allocations("a"), allocations(oci.Repo(strings.Repeat("a/", 126)+"a")); deep > 2*short {
		t.Errorf("%d allocations with a deep name, %d with a short one; want at most twice as many", deep, short)
	}
}

// Tags count toward a quota, so a full quota refuses new tags. Existing tags can still be moved and restored.
func TestTagsCountInQuotas(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	first, second := push(t, s, "a", []int{0}, "", "one"), push(t, s, "a", []int{1}, "", "two")
	must(t, s, setPolicy(Policy{Pattern: "a", Quota: 20 * EntrySize}))

	var err error
	for i := 0; err == nil; i++ {
		if i == 20 {
			t.Fatal("20 new tags were accepted, want the quota to refuse one")
		}
		_, err = do(t, s, RestoreManifest{Repo: "a", Digest: first, Tags: []oci.Tag{oci.Tag(fmt.Sprint("t", i))}})
	}
	if !errors.Is(err, ErrQuota) {
		t.Fatalf("adding tags until the quota is full = %v, want ErrQuota", err)
	}

	if _, err := do(t, s, image("a", []digest.Digest{blobDigest(0)}, "", "new")); !errors.Is(err, ErrQuota) {
		t.Errorf("pushing a new tag with a full quota = %v, want ErrQuota", err)
	}

	must(t, s, RestoreManifest{Repo: "a", Digest: second, Tags: []oci.Tag{"one"}, Replace: true})
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "two"}}})
	must(t, s, RestoreManifest{Repo: "a", Digest: second, Tags: []oci.Tag{"two"}})
}

// A deleted blob counts toward the quota until garbage collection removes it. Otherwise a client could fill the disks
// by uploading and deleting blobs.
func TestDeletedBlobCountsUntilASweep(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(Policy{Pattern: "a", Quota: 10 << 20}))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 9 << 20})
	must(t, s, DeleteBlob{Repo: "a", Digest: blobDigest(0)})
	next := LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 9 << 20}
	if _, err := do(t, s, next); !errors.Is(err, ErrQuota) {
		t.Errorf("upload before the deleted blob is collected = %v, want ErrQuota", err)
	}
	checkConsistent(t, s)
	passHours(t, s, 2)
	must(t, s, next)
}

// fullPolicy returns a policy for the pattern in which every rule is set.
func fullPolicy(repositories string) Policy {
	return Policy{
		Pattern: repositories, Undo: 1, KeepUntagged: 5, Immutable: pattern.NewTagList("v*"), Quota: 1 << 30,
		KeepLast: 2, KeepVersions: 3, KeepUsed: 4, KeepTags: pattern.NewTagList("r*"),
		SparseIndexes: true, Signers: []string{"release"}, SignedTags: pattern.NewTagList("s*"),
	}
}

// Setting or unsetting one rule of a policy must leave the other rules unchanged. The test iterates over the fields of
// Policy, so it also covers rules that are added later.
func TestPutPolicyChangesOnlyWhatItNames(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	put := func(cmd PutPolicy, want Policy) {
		t.Helper()
		must(t, s, EditPolicy{Put: cmd})
		all, err := s.Policies()
		if err != nil || len(all) != 1 {
			t.Fatalf("policies = %+v, %v; want one", all, err)
		}
		want.Generation = all[0].Generation
		if d := diff.Of(want, all[0].Policy); d != "" {
			t.Errorf("after %+v, the policy differs %s", cmd, d)
		}
	}

	full := fullPolicy("a/**")
	full.Except = []string{"a/b"}
	put(PutPolicy{Policy: full}, full)
	put(PutPolicy{Policy: Policy{Pattern: "a/**", Immutable: pattern.TagList{}, KeepTags: pattern.TagList{}}}, full)

	var names []string
	for field := range reflect.TypeFor[Policy]().Fields() {
		needsEditPolicy := field.Tag.Get("msgpack") == "-"
		if field.Name == "Pattern" || field.Name == "Generation" || needsEditPolicy {
			continue
		}

		name := strings.ToLower(regexp.MustCompile(`\B[A-Z]`).ReplaceAllString(field.Name, "-$0"))
		names = append(names, name)

		only, without := Policy{Pattern: "a/**"}, full
		rule := reflect.ValueOf(&without).Elem().FieldByIndex(field.Index)
		if rule.IsZero() {
			t.Fatalf("fullPolicy leaves the field %s empty, want every rule set", field.Name)
		}
		reflect.ValueOf(&only).Elem().FieldByIndex(field.Index).Set(rule)
		rule.SetZero()

		put(PutPolicy{Policy: Policy{Pattern: "a/**"}, Unset: []string{name}}, without)
		put(PutPolicy{Policy: only}, full)
	}

	mistyped := PutPolicy{Policy: full, Unset: []string{"typo"}}
	if _, err := do(t, s, EditPolicy{Put: mistyped}); !errors.Is(err, ErrPolicyInvalid) {
		t.Errorf("unsetting an unknown rule = %v, want ErrPolicyInvalid", err)
	}

	must(t, s, EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: "a/**"}, Unset: names}})
	if all, err := s.Policies(); err != nil || len(all) > 0 {
		t.Errorf("policies after unsetting every rule = %+v, %v; want none", all, err)
	}
}

func TestPoliciesOfExplainsTheRules(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(fullPolicy("**")))
	must(t, s, setPolicy(Policy{Pattern: "team/**", Immutable: pattern.TagList{}, Quota: 1 << 20, KeepVersions: 9}))
	must(t, s, setPolicy(Policy{Pattern: "team/a", Undo: 7, Signers: []string{"a"}}))

	applied, rules, err := s.PoliciesOf("team/a")
	want := Policy{Undo: 7, KeepUntagged: 5, Immutable: pattern.NewTagList("v*"), KeepVersions: 9, SparseIndexes: true}
	want.Signers, want.SignedTags = []string{"a", "release"}, pattern.NewTagList("s*")
	want.Spared = []RetentionRule{{Tags: allTags, KeepTags: pattern.NewTagList("r*")}}
	if d := diff.Of(want, rules); err != nil || d != "" {
		t.Errorf("PoliciesOf failed (%v), or the effective rules differ %s", err, d)
	}

	for i, want := range []Policy{
		{Pattern: "team/a", Undo: 7, Signers: []string{"a"}}, {Pattern: "team/**", Quota: 1 << 20, KeepVersions: 9},
		{Pattern: "**", Immutable: pattern.NewTagList("v*"), Quota: 1 << 30, SparseIndexes: true,
			KeepUntagged: 5, KeepTags: pattern.NewTagList("r*"), Signers: []string{"release"},
			SignedTags: pattern.NewTagList("s*")},
	} {
		want.Generation = applied[i].Generation
		if d := diff.Of(want, applied[i].Policy); d != "" {
			t.Errorf("applied policy %d differs %s", i, d)
		}
	}
}
