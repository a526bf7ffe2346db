package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/tier"
)

func wantRefusal(t testing.TB, s *Machine, cmd Command, want error) {
	t.Helper()

	if _, err := do(t, s, cmd); !errors.Is(err, want) {
		t.Errorf("%T returned %v, want %v", Unwrap(cmd), err, want)
	}
}

// numberedIndex returns the push of an empty index. Different numbers give different digests.
func numberedIndex(repo oci.Repo, n int, tags ...oci.Tag) PutManifest {
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"annotations":{"n":"%d"}}`, n)
	return PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags}
}

// longTags returns tags of the maximum length.
func longTags(count int) []oci.Tag {
	tags := make([]oci.Tag, count)
	for i := range tags {
		tags[i] = oci.Tag(fmt.Sprintf("%0128d", i))
	}
	return tags
}

// inOneTransaction changes a state without the log, which is much faster for thousands of steps.
func inOneTransaction(t testing.TB, s *Machine, steps func(*change)) {
	t.Helper()

	err := s.updateOffline(func(w *writer) {
		c := newChange(w.tx)
		steps(c)
		w.noteError(c.store())
	})
	if err != nil {
		t.Fatal(err)
	}
}

func addEvents(t testing.TB, s *Machine, repo oci.Repo, count int) {
	for ; count > 0; count -= trimInterval {
		inOneTransaction(t, s, func(c *change) {
			for range min(count, trimInterval) {
				c.addEvent(EventPushed, eventRecord{Repo: repo})
			}
		})
	}
}

func TestBusyTeamDisplacesOnlyItsOwnEvents(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	busy := Grant{Subject: "group:busy", Right: "owner", Pattern: "org/busy/**"}
	must(t, s, PutGrant{Grant: busy})
	must(t, s, PutGrant{Grant: Grant{Subject: "group:quiet", Right: "owner", Pattern: "org/quiet/**"}})

	addEvents(t, s, "org/quiet/app", 2)
	addEvents(t, s, "base", 1)
	addEvents(t, s, "org/busy/app", 2*MaxEvents+trimInterval)

	const lastDropped = trimInterval + 3
	events, stored, err := s.Events(0, 4)
	succeed(t, err)
	if events[2].Repo != "base" || events[3].Sequence != lastDropped+1 {
		t.Errorf("the oldest events are %+v, want the 3 quiet events and then the busy team's first remaining one", events)
	}

	for text, want := range map[string]uint64{
		"org/quiet/": 0, "base": 0, "": lastDropped, "org/": lastDropped, "org/busy/app": lastDropped,
	} {
		if got := stored.CompleteAfter(text); got != want {
			t.Errorf("the events of %q are complete after %d, want %d", text, got, want)
		}
	}
	if lost, err := s.CountDiscardedEvents(0, lastDropped); lost != trimInterval {
		t.Errorf("discarded events = %d, %v; want %d", lost, err, trimInterval)
	}

	// The state must still report the gap in the busy namespace's events after that namespace is removed.
	must(t, s, DeleteGrant{Grant: busy})
	addEvents(t, s, "base", trimInterval)

	_, stored, err = s.Events(0, 0)
	succeed(t, err)
	if stored.CompleteAfter("org/busy/") < lastDropped || stored.CompleteAfter("org/quiet/") != 0 {
		t.Errorf("after the removal of a namespace, the range is %+v; want a gap only for org/busy", stored)
	}
}

func usedQuota(t *testing.T, s *Machine) int64 {
	t.Helper()
	checkConsistent(t, s)

	policies, err := s.Policies()
	succeed(t, err)
	return policies[0].Used
}

func TestHistoriesAndTextsCountAgainstQuotas(t *testing.T) {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), 2)
	must(t, s, setPolicy(Policy{Pattern: "**", Quota: 1 << 20}))

	for n := range 10 {
		must(t, s, numberedIndex("app", n, "latest"))
	}
	must(t, s, numberedIndex("app", 10))
	must(t, s, DescribeRepository{Repo: "app", Readme: new(strings.Repeat("x", 1000))})

	before := usedQuota(t, s)
	must(t, s, Finalize{To: Level})

	full := usedQuota(t, s)
	if want := before + 1000 + (10-freeMoves)*moveSize; full != want {
		t.Fatalf("the finalization has changed the usage from %d to %d, want %d", before, full, want)
	}

	must(t, s, setPolicy(Policy{Pattern: "**", Quota: full}))
	wantRefusal(t, s, DescribeRepository{Repo: "app", Description: new("more")}, ErrQuota)
	wantRefusal(t, s, numberedIndex("app", 10, "latest"), ErrQuota)

	for n := range 30 {
		must(t, s, numberedIndex("app", n%10, "latest"))
	}
	if used := usedQuota(t, s); used != full {
		t.Errorf("moving a tag back to earlier images changed the quota usage from %d to %d, want no change", full, used)
	}

	must(t, s, DeleteTags{Repo: "app", Tags: []TagAt{{Tag: "latest"}}})
	finishSweep(t, s, Sweep{Before: s.AppliedIndex() + 1, Untagged: true})
	if used := usedQuota(t, s); used != 0 {
		t.Errorf("quota usage after everything was removed = %d bytes, want 0", used)
	}
}

func TestLongHistoriesAreRemovedInSteps(t *testing.T) {
	tier.Full(t)

	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	must(t, s, setPolicy(Policy{Pattern: "**", Undo: 1}))

	length := func() int {
		keys, err := s.State.query(func(tx *bolt.Tx) ([][]byte, error) {
			return historyKeys(tx, findRepo(tx, "app"), "latest", 2*maxSweptMoves), nil
		})
		succeed(t, err)
		return len(keys)
	}

	const moves = maxSweptMoves + 100
	for n := range moves {
		must(t, s, numberedIndex("app", n%(recentMoves+2), "latest"))
	}
	if got := length(); got != moves {
		t.Fatalf("the history has %d entries during the undo period, want %d", got, moves)
	}

	must(t, s, firstBatch(Sweep{Hour: 1}))
	must(t, s, firstBatch(Sweep{Hour: 2}))
	must(t, s, DeleteTags{Repo: "app", Tags: []TagAt{{Tag: "latest"}}})
	if got, want := length(), moves+1-maxExpiredMoves; got != want {
		t.Fatalf("the history has %d entries after the undo period, want %d", got, want)
	}

	sweep := Sweep{Before: s.AppliedIndex() + 1, Trash: true}
	must(t, s, SweepBatch{Sweep: sweep, Size: sweepSize})
	if got := length(); got == 0 || got >= maxSweptMoves {
		t.Errorf("one batch has left %d history entries, want some, but fewer than %d", got, maxSweptMoves)
	}

	finishSweep(t, s, sweep)
	if got := length(); got != 0 {
		t.Errorf("the sweep has left %d history entries, want 0", got)
	}
	checkConsistent(t, s)
}

func TestRestrictedCommandsCannotDeleteImmutableOrTooManyTags(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	release := numberedIndex("app", 1, "v1")
	crowded := numberedIndex("app", 2, longTags(maxRestrictedTags+1)...)
	must(t, s, release)
	must(t, s, crowded)

	for _, cmd := range []Command{
		DeleteTags{Repo: "app", Tags: []TagAt{{Tag: "v1"}}, Force: true},
		DeleteManifest{Repo: "app", Digest: release.Digest, Force: true},
		Purge{Repo: "app", Digest: release.Digest},
		DeleteRepository{Repo: "app", Force: true},
		RenameRepository{Repo: "app", To: "other", Force: true},
	} {
		wantRefusal(t, s, Restricted{Immutable: pattern.NewTagList("v*"), Command: cmd}, ErrDeletesImmutable)
	}

	deletion := DeleteManifest{Repo: "app", Digest: crowded.Digest}
	wantRefusal(t, s, Restricted{Command: deletion}, ErrTooManyTags)
	must(t, s, deletion)
	wantRefusal(t, s, Restricted{Command: Purge{Repo: "app", Digest: crowded.Digest}}, ErrTooManyTags)

	wantRefusal(t, s, Restricted{}, ErrCommandInvalid)
	must(t, s, Restricted{Immutable: pattern.NewTagList("stable"), Command: Purge{Repo: "app", Digest: release.Digest}})
}

func TestLargeDocumentsAreDecodedOnce(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))

	decodings := 0
	measure := func(doc Document) (int, error) {
		decodings++
		return len(doc.Body), nil
	}

	for i, size := range []int{maxDocument + 1, maxDocument + 2, 10, maxDocument + 3} {
		doc := Document{Kind: KindInUse, Name: "prod", Body: make([]byte, size)}
		if size > maxDocument {
			must(t, s, PutLargeDocument{Document: doc})
		} else {
			must(t, s, PutDocument{Document: doc, Overwrite: true})
		}
		checkConsistent(t, s)

		for range 2 {
			sizes, err := s.State.DecodeDocuments(KindInUse, measure)
			if err != nil || sizes[0] != size || decodings != i+1 {
				t.Errorf("document sizes = %v, %v after %d decodings; want %d after %d", sizes, err, decodings, size, i+1)
			}
		}
	}
}

func TestRestrictedKeepsReferrerThatIsPartOfImmutableImage(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	platform := push(t, s, "app", []int{1}, digest.FromString("made up"))

	info, _ := s.StatManifest("app", platform)
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		oci.TypeOCIManifest, platform, info.Size)
	must(t, s, PutManifest{
		Repo: "app", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: []oci.Tag{"v1"},
	})

	remove := DeleteManifest{Repo: "app", Digest: platform}
	for _, cmd := range []Command{remove, Purge{Repo: "app", Digest: platform}} {
		wantRefusal(t, s, Restricted{Immutable: pattern.NewTagList("v*"), Command: cmd}, ErrDeletesImmutable)
	}
	must(t, s, Restricted{Immutable: pattern.NewTagList("release-*"), Command: remove})
}

func TestRestrictedRenameFailsIfATagWasPushedMeanwhile(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	must(t, s, numberedIndex("dev/a", 1, "v1"))
	must(t, s, numberedIndex("dev/b", 1, "v1"))

	_, checked, _ := s.Events(0, 0)
	must(t, s, numberedIndex("dev/a", 2, "v2"))

	for repo, want := range map[oci.Repo]error{"dev/a": ErrConditionFailed, "dev/b": nil} {
		rename := RenameRepository{Repo: repo, To: "prod/" + repo}
		wantRefusal(t, s, Restricted{FirstEvent: checked.Last + 1, Command: rename}, want)
	}
}
