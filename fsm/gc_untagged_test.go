package fsm

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// afterUndo is enough hours for an index, its platforms and their attachments to expire under an undo period of 2.
const afterUndo = 3 * (uploadLease + 2)

// untaggedFixture pushes distinct manifests to the repository "a", whose undo period is two hours.
type untaggedFixture struct {
	*Machine
	t     *testing.T
	count int
}

func newUntaggedFixture(t *testing.T, level int) *untaggedFixture {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "s"), level)
	s.db.NoSync = true

	must(t, s, setPolicy(Policy{Pattern: "**", Undo: 2}))
	return &untaggedFixture{Machine: s, t: t}
}

func (f *untaggedFixture) must(commands ...Command) {
	f.t.Helper()
	for _, cmd := range commands {
		must(f.t, f.Machine, cmd)
	}
}

func (f *untaggedFixture) pass(hours int) { passHours(f.t, f.Machine, hours) }

func (f *untaggedFixture) keep(hours uint32) {
	f.must(setPolicy(Policy{Pattern: "a", KeepUntagged: hours}))
}

// manifest uploads a new blob, and returns a manifest with the given types that consists of it.
func (f *untaggedFixture) manifest(configType, layerType string, subject digest.Digest, tags ...oci.Tag) PutManifest {
	f.count++
	blob := blobDigest(100 + f.count)
	f.must(LinkBlob{Repo: "a", Digest: blob, Size: 1})

	put := image("a", []digest.Digest{blob, blob}, subject, tags...)
	put.Body = bytes.Replace(put.Body, []byte(`"c"`), fmt.Appendf(nil, "%q", configType), 1)
	put.Body = bytes.Replace(put.Body, []byte(`"l"`), fmt.Appendf(nil, "%q", layerType), 1)
	put.Digest = digest.FromBytes(put.Body)
	return put
}

func (f *untaggedFixture) put(put PutManifest) digest.Digest {
	f.t.Helper()
	f.must(put)
	return put.Digest
}

func (f *untaggedFixture) image(tags ...oci.Tag) digest.Digest {
	return f.put(f.manifest("c", "l", "", tags...))
}

func (f *untaggedFixture) cache(tags ...oci.Tag) digest.Digest {
	return f.put(f.manifest(oci.TypeBuildCacheConfig, "l", "", tags...))
}

func (f *untaggedFixture) statement(tags ...oci.Tag) digest.Digest {
	return f.put(f.manifest("c", "application/vnd.dsse.envelope.v1+json", "", tags...))
}

func (f *untaggedFixture) referrer(subject digest.Digest, tags ...oci.Tag) digest.Digest {
	return f.put(f.manifest("c", "l", subject, tags...))
}

func (f *untaggedFixture) index(platform digest.Digest, tags ...oci.Tag) digest.Digest {
	return f.put(index("a", oci.TypeOCIManifest, []digest.Digest{platform}, tags...))
}

func (f *untaggedFixture) untag(tag oci.Tag) {
	f.must(DeleteTags{Repo: "a", Tags: []TagAt{{Tag: tag}}})
}

func (f *untaggedFixture) finalize() {
	cmd, err := f.FinalizeCommand(Level)
	succeed(f.t, err)
	f.must(cmd)
}

func (f *untaggedFixture) collect(sweep Sweep) {
	wake(f.t, f.Machine, "", WakeUnprotected)
	sweepInBatches(f.t, f.Machine, sweep)
}

// expect checks which manifests the repository has.
func (f *untaggedFixture) expect(when string, kept, gone []digest.Digest) {
	f.t.Helper()

	for i, d := range slices.Concat(kept, gone) {
		_, err := f.StatManifest("a", d)
		if isKept := i < len(kept); isKept != (err == nil) {
			f.t.Errorf("%s: looking up manifest number %d returns %v, want it kept: %t", when, i, err, isKept)
		}
	}
}

func these(manifests ...digest.Digest) []digest.Digest { return manifests }

func sigTag(d digest.Digest) oci.Tag { return attachedTag(hashOf(d), ".sig") }

// untaggedCases return the manifests that the default rule keeps forever, and those that it doesn't.
var untaggedCases = map[string]func(f *untaggedFixture) (kept, gone []digest.Digest){
	"a replaced image with its attachments": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		old := f.image("t")
		return these(old, f.referrer(old), f.statement(sigTag(old)), f.image("t")), nil
	},
	"an image that was pushed by digest": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		return these(f.image()), nil
	},
	"a replaced index": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		platform := f.image()
		return these(platform, f.index(platform, "t"), f.image("t")), nil
	},
	"a rollback": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		first, second := f.image("t"), f.image("t")
		f.must(RestoreManifest{Repo: "a", Digest: first, Tags: []oci.Tag{"t"}, Replace: true})
		return these(first, second), nil
	},
	"a deleted tag with an earlier image": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		first, second := f.image("t"), f.image("t")
		f.untag("t")
		return these(first), these(second)
	},
	"a replacement after a deletion": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		old := f.image("t", "u")
		f.untag("u")
		return these(old, f.image("t")), nil
	},
	"a deletion after a replacement": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		old := f.image("t", "u")
		f.image("t")
		f.untag("u")
		return nil, these(old)
	},
	"an image that got its tag later": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image()
		f.must(RestoreManifest{Repo: "a", Digest: d, Tags: []oci.Tag{"t"}})
		f.untag("t")
		return nil, these(d)
	},
	"an image that was restored by its digest": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image()
		f.must(DeleteManifest{Repo: "a", Digest: d}, RestoreManifest{Repo: "a", Digest: d})
		return these(d), nil
	},
	"the parts of an image whose tag was deleted": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		platform := f.manifest("c", "l", "")
		f.put(platform)
		list := f.index(platform.Digest, "t")
		f.put(platform)

		gone = these(list, platform.Digest, f.referrer(list), f.statement(sigTag(list)), f.referrer(platform.Digest))
		f.untag("t")
		return nil, gone
	},
	"the platform of a deleted index": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		platform := f.image()
		f.must(DeleteManifest{Repo: "a", Digest: f.index(platform)})
		return nil, these(platform)
	},
	"a replaced release of one platform": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		release := f.image("t")
		build := f.index(release, "u")
		f.image("t")
		f.untag("u")
		return these(release), these(build)
	},
	"the platform of an index that was tagged with its own digest": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		platform := f.image()
		list := index("a", oci.TypeOCIManifest, these(platform))
		list.Tags = []oci.Tag{attachedTag(hashOf(list.Digest), "")}

		f.put(list)
		f.untag(list.Tags[0])
		return nil, these(list.Digest, platform)
	},
	"attachments that were first pushed by digest": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image("t")
		sbom, part := f.image(), f.image()
		f.must(RestoreManifest{Repo: "a", Digest: sbom, Tags: []oci.Tag{attachedTag(hashOf(d), ".sbom")}})
		list := f.index(part, attachedTag(hashOf(d), ".att"))

		f.untag("t")
		return nil, these(d, sbom, list, part)
	},
	"replaced build caches": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		return nil, these(f.cache("t"), f.cache("t"), f.cache(), f.cache("t"))[:3]
	},
	"an image that a build cache has replaced": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		return these(f.image("t"), f.cache("t")), nil
	},
	"replaced attachments": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image("t")
		sbom, fallback := attachedTag(hashOf(d), ".sbom"), attachedTag(hashOf(d), "")

		gone = these(f.statement(sigTag(d)), f.image(sbom), f.index(f.referrer(d), fallback), f.statement())
		return these(f.statement(sigTag(d)), f.image(sbom), f.index(f.referrer(d), fallback)), gone
	},
	"the signature of a purged image": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image("t")
		gone = these(f.statement(sigTag(d)), f.statement(sigTag(d)))
		f.must(Purge{Repo: "a", Digest: d})
		return nil, gone
	},
	"a statement with a tag of its own": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		return these(f.statement("t"), f.statement("t")), nil
	},
	"an image that briefly had the tag of an attachment": func(f *untaggedFixture) (kept, gone []digest.Digest) {
		d := f.image("t")
		f.must(RestoreManifest{Repo: "a", Digest: d, Tags: []oci.Tag{sigTag(blobDigest(0))}})
		return these(d, f.image("t"), f.image(sigTag(blobDigest(0)))), nil
	},
}

func TestDefaultRuleKeepsWhatNobodyHasDeleted(t *testing.T) {
	for name, prepare := range untaggedCases {
		for _, level := range []int{levelUntagged - 1, Level} {
			t.Run(fmt.Sprintf("%s at level %d", name, level), func(t *testing.T) {
				t.Parallel()

				f := newUntaggedFixture(t, level)
				kept, gone := prepare(f)
				f.finalize()

				f.pass(afterUndo)
				f.expect("after the undo period", kept, gone)

				f.collect(Sweep{Trash: true})
				f.collect(Sweep{})
				f.expect("after a forced sweep", kept, gone)
			})
		}
	}
}

func TestForcedSweepsSpareWhatTheRuleKeeps(t *testing.T) {
	for name, prepare := range untaggedCases {
		t.Run(name, func(t *testing.T) {
			f := newUntaggedFixture(t, Level)
			kept, gone := prepare(f)

			f.collect(Sweep{Trash: true})
			f.collect(Sweep{})
			f.expect("after a forced sweep", kept, gone)

			before, _ := f.Counts()
			held := sumForecast(t, f.Machine, "a", func(amount Reclaimable) bool { return amount.Untagged })

			f.collect(Sweep{Untagged: true})
			if after, _ := f.Counts(); before.Bytes-after.Bytes != held {
				t.Errorf("ignoring the rule has freed %d bytes, want the forecast %d", before.Bytes-after.Bytes, held)
			}
			if left, _, err := f.UntaggedImages("a", "", 100); len(left) > 0 || err != nil {
				t.Errorf("untagged images after a sweep that ignores the rule = %v, %v; want none", left, err)
			}
		})
	}
}

func TestUntaggedImagesExpireUntilTheFinalization(t *testing.T) {
	f := newUntaggedFixture(t, levelUntagged-1)
	expired := f.image("t")
	scheduled := f.image("t")
	f.pass(3)

	cache := f.cache("cache")
	f.image("t")
	f.pass(2)
	f.finalize()

	f.cache("cache")
	f.pass(afterUndo)
	f.expect("after the finalization", these(scheduled), these(expired, cache))

	got, err := f.StatUntagged("a", scheduled)
	if err != nil || got.FormerTag != "t" || got.Cause != Replaced || got.Unused != afterUndo+2 {
		t.Errorf("the kept image = %+v, %v; want the former tag t, replaced %d hours ago", got, err, afterUndo+2)
	}
}

func TestPushByDigestRescuesThePlatformOfADeletedTag(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	platform := f.image()
	list := f.index(platform, "t")
	f.untag("t")

	f.put(f.existing(platform))
	f.pass(afterUndo)
	f.expect("after the undo period", these(platform), these(list))
}

func TestPlatformWithAFormerTagIsListedOnceNoTagLeadsToIt(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	release := f.image("stable")
	build := f.index(release, "build")
	f.image("stable")

	list := func() (digests []digest.Digest) {
		for image, err := range f.AllUntagged("a") {
			succeed(t, err)
			digests = append(digests, image.Digest)
		}
		return digests
	}

	if got := list(); len(got) > 0 {
		t.Errorf("untagged images while the build has a tag = %v, want none", got)
	}

	f.untag("build")
	if got, want := list(), these(build, release); !slices.Equal(got, want) {
		t.Errorf("untagged images = %v, want %v", got, want)
	}
}

// Someone who may only push must not be able to end the protection of an image.
func TestPushTakesNoEarlierImageAlong(t *testing.T) {
	attackers := map[string]func(f *untaggedFixture, cmd Command){
		"another user": func(f *untaggedFixture, cmd Command) {
			f.must(Guarded{Access: AnyAccess, By: "mallory", Command: cmd})
		},
		"the same user on the next day": func(f *untaggedFixture, cmd Command) {
			succeed(f.t, clockedState{f.Machine, f.t}.at(time.UnixMilli(1e12).Add(24*time.Hour), cmd))
		},
	}

	for name, attack := range attackers {
		t.Run(name, func(t *testing.T) {
			f := newUntaggedFixture(t, Level)
			victim, other := f.image(), f.image("t")

			attack(f, f.existing(victim))
			attack(f, RestoreManifest{Repo: "a", Digest: victim, Tags: []oci.Tag{sigTag(other)}})

			attached := index("a", oci.TypeOCIManifest, these(victim), sigTag(other))
			attack(f, attached)
			f.statement(sigTag(other))

			// These indexes are images when they are pushed, and only afterwards turn out to be parts of an attachment.
			tagged := index("a", oci.TypeOCIManifest, these(victim, other))
			attack(f, tagged)
			tagged.Tags = []oci.Tag{sigTag(other)}
			attack(f, tagged)

			inner := index("a", oci.TypeOCIManifest, these(other, victim))
			attack(f, inner)
			attack(f, index("a", oci.TypeOCIIndex, these(inner.Digest), sigTag(other)))
			f.statement(sigTag(other))

			cache := index("a", oci.TypeBuildCacheConfig, these(victim), "cache")
			attack(f, cache)
			f.cache("cache")

			attack(f, ImportManifest{Put: f.existing(victim), Cause: TagDeleted})

			f.pass(afterUndo)
			f.expect("after the undo period", these(victim), these(attached.Digest, tagged.Digest, inner.Digest, cache.Digest))
		})
	}
}

// Each of these manifests lists the image before it is pushed, and later disappears without a deletion.
func TestPushByDigestProtectsAnImageWhateverListsIt(t *testing.T) {
	for name, list := range map[string]func(victim, other digest.Digest) PutManifest{
		"an attachment": func(victim, other digest.Digest) PutManifest {
			return index("a", oci.TypeOCIManifest, these(victim), sigTag(other))
		},
		"an index without a tag": func(victim, _ digest.Digest) PutManifest {
			return index("a", oci.TypeOCIManifest, these(victim))
		},
		"a build cache": func(victim, _ digest.Digest) PutManifest {
			return index("a", oci.TypeBuildCacheConfig, these(victim), "cache")
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newUntaggedFixture(t, Level)
			victim, other := f.manifest("c", "l", ""), f.image("t")
			byMallory := func(cmd Command) { f.must(Guarded{Access: AnyAccess, By: "mallory", Command: cmd}) }

			parent := list(victim.Digest, other)
			byMallory(victim)
			byMallory(parent)
			f.put(victim)
			byMallory(victim)

			if len(parent.Tags) == 0 {
				parent.Tags = []oci.Tag{sigTag(other)}
				byMallory(RestoreManifest{Repo: "a", Digest: parent.Digest, Tags: parent.Tags})
			}
			f.statement(parent.Tags[0])

			f.pass(afterUndo)
			f.expect("after the undo period", these(victim.Digest), these(parent.Digest))
		})
	}
}

func TestPushByDigestProtectsAnImageWithTheTagOfAnAttachment(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	other := f.image("t")
	victim := f.image(sigTag(other))

	f.must(Guarded{Access: AnyAccess, By: "alice", Command: f.existing(victim)})
	f.statement(sigTag(other))

	f.pass(afterUndo)
	f.expect("after the undo period", these(victim), nil)
}

// Some clients push every manifest again, although the registry has it.
func TestRepeatedPushOfAnIndexLeavesNoPlatformBehind(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	platform, nestedPlatform := f.image(), f.image()
	byDigest, inner := f.index(platform), f.index(nestedPlatform)
	outer := index("a", oci.TypeOCIIndex, these(inner), "t")
	f.must(outer)

	for _, put := range []PutManifest{
		f.existing(platform), f.existing(byDigest), f.existing(nestedPlatform), f.existing(inner), outer,
	} {
		f.must(Guarded{Access: AnyAccess, By: "another user", Command: put})
	}

	f.must(DeleteManifest{Repo: "a", Digest: byDigest})
	f.untag("t")
	f.pass(2 * afterUndo)
	f.expect("after the undo period", nil, these(platform, byDigest, nestedPlatform, inner, outer.Digest))
}

func TestIndexThatListsItsSubjectIsNoAttestation(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	victim, platform := f.image(), f.image()

	attest := func(put PutManifest) digest.Digest {
		fields := fmt.Appendf(nil, `{"artifactType":%q,"subject":{"mediaType":%q,"digest":%q,"size":1},`,
			oci.TypeBuildAttestation, oci.TypeOCIManifest, platform)
		put.Body = append(fields, put.Body[1:]...)
		put.Digest = digest.FromBytes(put.Body)

		f.must(Guarded{Access: AnyAccess, By: "mallory", Command: put})
		return put.Digest
	}

	f.put(index("a", oci.TypeOCIManifest, these(platform, attest(f.manifest("c", "l", ""))), "build"))
	list := attest(index("a", oci.TypeOCIManifest, these(platform, victim), "t"))
	f.image("t")

	for deletion, err := range f.LeftoverAttestations(afterUndo) {
		t.Errorf("a leftover attestation = %+v, %v; want none", deletion, err)
	}

	f.must(DeleteManifest{Repo: "a", Digest: list})
	f.pass(afterUndo)
	f.expect("after the undo period", these(victim), these(list))
}

func (f *untaggedFixture) existing(d digest.Digest) PutManifest {
	m, err := f.Manifest("a", d)
	succeed(f.t, err)
	return PutManifest{Repo: "a", Digest: d, MediaType: m.MediaType, Body: m.Body}
}

func TestImportCanSayHowAnImageBecameUntagged(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	replaced, deleted := f.manifest("c", "l", ""), f.manifest("c", "l", "")

	f.must(ImportManifest{Put: replaced, Cause: Replaced, FormerTag: "t"}, ImportManifest{Put: deleted, Cause: TagDeleted})
	wantRefusal(t, f.Machine, ImportManifest{Put: replaced, Cause: IndexRemoved + 1}, ErrCommandInvalid)

	f.pass(afterUndo)
	f.expect("after the undo period", these(replaced.Digest), these(deleted.Digest))
	if got, err := f.StatUntagged("a", replaced.Digest); err != nil || got.FormerTag != "t" {
		t.Errorf("the imported image = %+v, %v; want the former tag t", got, err)
	}
}

// removalHour passes hours until a manifest is gone, and returns that cluster hour. It checks the forecast on the way.
func (f *untaggedFixture) removalHour(d digest.Digest) uint32 {
	f.t.Helper()

	reasons, err := f.WhyIn("a", d)
	succeed(f.t, err)
	forecast := int(time.Until(reasons[0].Until).Round(time.Hour).Hours())

	f.pass(forecast - 1)
	f.expect("an hour before the forecast removal", these(d), nil)
	f.pass(1)
	f.expect("at the forecast removal", nil, these(d))

	hour, err := f.Hour()
	succeed(f.t, err)
	return hour
}

func TestRuleDecidesWhenAnUntaggedImageGoes(t *testing.T) {
	pull := func(f *untaggedFixture, d digest.Digest) {
		f.must(Renew{Uses: []Use{{Repo: "a", Digest: d, Pull: true}}})
	}

	// Each case begins in hour 30, with an image that was replaced in hour 0, and that the rule keeps for 100 hours. A
	// period gets one more hour, because the first may be almost over.
	cases := map[string]struct {
		change func(f *untaggedFixture, d digest.Digest)
		want   uint32
	}{
		"no change":      {func(*untaggedFixture, digest.Digest) {}, 101},
		"a pull":         {pull, 131},
		"another push":   {func(f *untaggedFixture, d digest.Digest) { f.put(f.existing(d)) }, 131},
		"a longer rule":  {func(f *untaggedFixture, _ digest.Digest) { f.keep(150) }, 151},
		"a shorter rule": {func(f *untaggedFixture, _ digest.Digest) { f.keep(70) }, 71},
		"a rule that is over": {
			func(f *untaggedFixture, _ digest.Digest) { f.keep(MinKeepUntagged) }, 31 + wakingLease,
		},
		"a longer undo period": {
			func(f *untaggedFixture, _ digest.Digest) { f.must(setPolicy(Policy{Pattern: "a", Undo: 120})) }, 121,
		},
		"a shortening that is taken back": {
			func(f *untaggedFixture, _ digest.Digest) {
				f.keep(MinKeepUntagged)
				f.pass(wakingLease)
				f.keep(100)
			}, 101,
		},
		"a longer rule of the owners": {
			func(f *untaggedFixture, _ digest.Digest) {
				f.must(RenameRepository{Repo: "a", To: "team/a"}, setPolicy(Policy{Pattern: "**", KeepUntagged: 1}))
				owned := PutPolicy{Policy: Policy{Pattern: "team/**", KeepUntagged: KeepForever}}
				f.must(EditPolicy{Put: owned, Namespace: pattern.Namespace("team")})
				f.pass(100)
				f.must(RenameRepository{Repo: "team/a", To: "a"})
			}, 131 + wakingLease,
		},
		"an in-use list": {
			func(f *untaggedFixture, d digest.Digest) {
				f.must(setPolicy(Policy{Pattern: "a", Undo: 90}), Renew{Uses: []Use{{Repo: "a", Digest: d}}})
			}, 121,
		},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			f := newUntaggedFixture(t, Level)
			f.keep(100)
			old := f.image("t")
			f.image("t")
			f.pass(30)

			c.change(f, old)
			if got := f.removalHour(old); got != c.want {
				t.Errorf("the image is removed in hour %d, want %d", got, c.want)
			}
		})
	}
}

func TestForcedSweepSkipsTheUndoPeriodButNotTheRule(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	f.must(setPolicy(Policy{Pattern: "a", Undo: 100, KeepUntagged: 5}))

	older := f.image()
	f.collect(Sweep{})
	f.pass(1)
	newer := f.image()

	f.pass(5)
	f.collect(Sweep{})
	f.expect("when the rule is over for the older image", these(newer), these(older))

	newest := f.image()
	f.keep(MinKeepUntagged)
	f.collect(Sweep{})
	f.expect("under the shortest rule", nil, these(newer, newest))
}

func TestPurgeOverridesTheRuleForWhatItSelects(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	earlier := f.image("t")
	platform, shared := f.image("amd64"), f.image("arm64")
	leaked := f.put(index("a", oci.TypeOCIManifest, these(platform, shared), "t"))
	other := f.index(shared, "u")
	f.image("amd64", "arm64")
	f.pass(afterUndo)

	f.must(Purge{Repo: "a", Digest: leaked})
	f.collect(Sweep{Revoked: true})
	f.collect(Sweep{Trash: true})
	f.expect("after the purge", these(earlier, shared), these(leaked, platform))

	f.must(DeleteManifest{Repo: "a", Digest: other}, Purge{Repo: "a", Digest: earlier})
	f.collect(Sweep{Trash: true})
	f.expect("after emptying the trash", these(shared), these(earlier))
}

func TestPurgeOverridesTheRuleInNestedIndexes(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	platform, shared := f.image("amd64"), f.image("arm64")
	inner := f.put(index("a", oci.TypeOCIManifest, these(platform, shared)))
	outer := f.put(index("a", oci.TypeOCIIndex, these(inner), "t"))
	f.index(shared, "u")
	f.image("amd64", "arm64")
	f.untag("u")

	f.must(Purge{Repo: "a", Digest: outer})
	f.collect(Sweep{Revoked: true})
	f.expect("after the purge", these(shared), these(outer, inner, platform))

	f.pass(afterUndo)
	f.expect("after the undo period", these(shared), nil)
}

func TestDeletingARepositoryRemovesItsKeptImages(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	d := f.image()
	f.pass(afterUndo)

	f.must(DeleteRepository{Repo: "a"}, RestoreRepository{Repo: "a", As: "a"})
	f.expect("after a restore", these(d), nil)

	f.must(DeleteRepository{Repo: "a"})
	f.pass(3)
	if counts, err := f.Counts(); err != nil || counts != (Counts{}) {
		t.Errorf("counts after the undo period = %+v, %v; want an empty registry", counts, err)
	}
}

func TestRuleDoesNotApplyToMirroredRepositories(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	f.must(PutDocument{Document: Document{Kind: KindUpstream, Name: "hub"}})

	old := image("a", these(blobDigest(1)), "", "t")
	f.must(CopyManifest{Upstream: "hub", Put: old})
	f.must(CopyManifest{Upstream: "hub", Put: image("a", these(blobDigest(2)), "", "t")})

	if listed, _, err := f.UntaggedByTime("a", "", 10); err != nil || len(listed) != 1 || listed[0].IsCovered {
		t.Errorf("untagged images = %+v, %v; want one that the rule doesn't cover", listed, err)
	}

	f.pass(3)
	f.expect("after the undo period", nil, these(old.Digest))
}

func TestMirroredPlatformGoesWithItsIndex(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	platform := image("a", these(blobDigest(1)), "")
	list := index("a", oci.TypeOCIManifest, these(platform.Digest))

	f.must(PutDocument{Document: Document{Kind: KindUpstream, Name: "hub"}})
	for _, put := range []PutManifest{list, platform} {
		f.must(Guarded{Access: AnyAccess, By: ByUpstream + "hub", Command: CopyManifest{Upstream: "hub", Put: put}})
	}
	f.must(DeleteDocument{Kind: KindUpstream, Name: "hub"}, DeleteManifest{Repo: "a", Digest: list.Digest})

	if image, err := f.StatUntagged("a", platform.Digest); image.IsCovered || err != nil {
		t.Errorf("the platform of the deleted index = %+v, %v; want it not covered", image, err)
	}
}

func TestRuleAppliesOnceTheUpstreamIsRemoved(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	upstream := PutDocument{Document: Document{Kind: KindUpstream, Name: "hub"}}
	old, newer := image("a", these(blobDigest(1)), "", "t"), image("a", these(blobDigest(2)), "", "u")
	f.must(upstream, CopyManifest{Upstream: "hub", Put: old}, CopyManifest{Upstream: "hub", Put: newer})

	f.must(DeleteDocument{Kind: KindUpstream, Name: "hub"})
	f.must(RestoreManifest{Repo: "a", Digest: newer.Digest, Tags: old.Tags, Replace: true})
	f.pass(afterUndo)
	f.expect("without the upstream", these(old.Digest), nil)

	f.must(upstream)
	if image, err := f.StatUntagged("a", old.Digest); !image.IsCovered {
		t.Errorf("the kept image after the upstream has returned = %+v, %v, want it covered", image, err)
	}
}

func TestSweepSparesNamedContent(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	platform := f.image()
	list, other := f.index(platform, "t"), f.image("u")
	f.untag("t")
	f.untag("u")

	for _, sweep := range []Sweep{{Trash: true}, {Revoked: true}, {Untagged: true}, {Untagged: true}} {
		sweep.Before = f.AppliedIndex() + 1
		spared := RepoContent{Repo: "a", Digests: these(platform)}
		f.must(SweepExcept{Batch: firstBatch(sweep), Content: []RepoContent{spared}})
	}

	f.pass(1)
	f.expect("after the sweeps", these(platform), these(list, other))
}

func TestUntaggedImagesAreListedNewestFirst(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	replaced := f.image("t")
	deleted := f.image("u")
	byDigest := f.image()
	f.untag("u")
	f.index(f.image(), "t")
	f.referrer(replaced)

	var got []string
	for after, more := "", true; more; more = after != "" {
		page, next, err := f.UntaggedByTime("a", after, 1)
		succeed(t, err)

		for _, image := range page {
			got = append(got, fmt.Sprint(image.Digest, " ", image.FormerTag, " ", image.IsCovered))
		}
		after = next
	}

	want := []string{replaced.String() + " t true", deleted.String() + " u false", byDigest.String() + "  true"}
	if !slices.Equal(got, want) {
		t.Errorf("untagged images = %q, want %q", got, want)
	}
}

// The hourly cleanup reads the leases that are due, and the dormant images whose time is almost over (P14).
func TestKeptImagesGiveTheCleanupNoWork(t *testing.T) {
	f := newUntaggedFixture(t, Level)
	for range 3 {
		f.referrer(f.image("t"))
	}

	for _, hours := range []uint32{KeepForever, 1000} {
		f.keep(hours)
		for range afterUndo {
			hour, _ := f.Hour()
			if removes, err := f.SweepRemoves(hour + 1); removes || err != nil {
				t.Fatalf("the sweep of hour %d would remove something: %t, %v; want nothing", hour+1, removes, err)
			}
			f.pass(1)
		}

		for k := range content(t, f.Machine) {
			if bytes.HasPrefix([]byte(k), []byte("due/")) {
				t.Errorf("under a rule of %d hours, the lease %q is left, want none", hours, k)
			}
		}
	}

	f.untag("t")
	hour, _ := f.Hour()
	if removes, err := f.SweepRemoves(hour + 3); !removes || err != nil {
		t.Errorf("the sweep at the end of an undo period would remove something: %t, %v; want true", removes, err)
	}
}

func TestAttachmentsGoWithTheirSubjectHoweverManyThereAre(t *testing.T) {
	for _, count := range []int{1, maxRestingReferrers + 1} {
		f := newUntaggedFixture(t, Level)
		subject := f.image()

		attachments := these(f.referrer(subject))
		f.pass(uploadLease)
		for len(attachments) < count {
			attachments = append(attachments, f.referrer(subject))
		}

		f.must(setPolicy(Policy{Pattern: "a", Undo: uploadLease}), DeleteManifest{Repo: "a", Digest: subject})
		f.pass(uploadLease)
		f.expect("while their subject is in the trash", attachments, nil)

		f.removalHour(attachments[0])
		f.pass(1)
		f.expect("after their subject", nil, attachments)
	}
}

func TestUnsettingTheRuleNeedsTheNewLevel(t *testing.T) {
	unset := []string{"keep-untagged"}

	for _, cmd := range []Command{
		setPolicy(Policy{Pattern: "a", KeepUntagged: 1}),
		EditPolicy{Put: PutPolicy{Unset: unset}},
		EditScanPolicy{Edit: EditPolicy{Retention: []RetentionEdit{{Unset: unset}}}},
	} {
		if got := LevelOf(cmd); got != levelUntagged {
			t.Errorf("the level of %+v is %d, want %d", cmd, got, levelUntagged)
		}
	}
}
