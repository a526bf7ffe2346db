package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/tier"
)

// openForSweeps opens a configured state that skips fsync, for tests with many commands.
func openForSweeps(t *testing.T) *Machine {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	s.db.NoSync = true
	configure(s)
	return s
}

// sweepInBatches repeats a forced sweep until it removes nothing. Each batch reads at most readsPerRemoval keys.
func sweepInBatches(t *testing.T, s *Machine, sweep Sweep) (freed int64, batches int) {
	if sweep.Untagged {
		wake(t, s, sweep.Repo, WakeAll)
	}

	for removed := 1; removed > 0; {
		removed = 0
		sweep.Before = s.AppliedIndex() + 1
		cmd := SweepBatch{Sweep: sweep, Size: 1}

		for more := true; more; batches++ {
			result, _ := do(t, s, cmd) // A repository's name is unknown once it is empty.
			batch, _ := result.(SweepBatchResult)
			freed += batch.Swept.Freed
			removed += batch.Swept.Removed
			cmd.From = batch.Next
			more = batch.Swept.More
		}
	}

	checkConsistent(t, s)
	return freed, batches
}

// forecastBytes returns how many bytes are going to be freed within the given number of hours.
func forecastBytes(t *testing.T, s *Machine, repo oci.Repo, hours time.Duration) int64 {
	t.Helper()
	return sumForecast(t, s, repo, func(amount Reclaimable) bool {
		return !amount.When.IsZero() && time.Until(amount.When) <= hours*time.Hour
	})
}

func sumForecast(t *testing.T, s *Machine, repo oci.Repo, include func(Reclaimable) bool) (sum int64) {
	t.Helper()
	amounts, err := s.ReclaimableBySweep(t.Context(), repo, nil)
	if err != nil && !errors.Is(err, ErrNameUnknown) { // A random history may lack the repository.
		t.Fatalf("forecast for %q: got %v, want success or ErrNameUnknown", repo, err)
	}

	for _, amount := range amounts {
		if include(amount) {
			sum += amount.Bytes
		}
	}

	return sum
}

const allHours = 100_000

// changeImages makes a random change that matters to garbage collection. The state may refuse it.
func changeImages(t *testing.T, s *Machine, h *history) {
	repo := one(h, oci.Repo("a"), "a", "a", "b")
	other := one(h, h.put...)
	tags := one(
		h, nil, nil, []oci.Tag{"t"}, []oci.Tag{"u"}, []oci.Tag{attachedTag(hashOf(other), one(h, ".sig", ".sig", ".x"))},
	)

	n := h.rnd.IntN(20)
	must(t, s, LinkBlob{Repo: repo, Digest: blobDigest(n), Size: 1 << n})

	put := image(repo, []digest.Digest{blobDigest(n)}, one(h, "", other), tags...)
	if h.rnd.IntN(4) == 0 {
		put.Body = fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"digest":%q,"size":1}]}`, other)
		put.Digest = digest.FromBytes(put.Body)
		put.MediaType = oci.TypeOCIIndex
	}
	if _, err := do(t, s, ImportManifest{Put: put, Keep: len(tags) == 0 && n%8 == 0}); err == nil {
		h.put = append(h.put, put.Digest)
	}

	// Fill the cache, so that the next command has to invalidate it.
	forecastBytes(t, s, "", allHours)

	_, _ = do(t, s, one[Command](h,
		DeleteTags{Repo: repo, Tags: []TagAt{{Tag: "t"}}}, DeleteManifest{Repo: repo, Digest: other},
		RestoreManifest{Repo: repo, Digest: other, Tags: tags}, DeleteBlob{Repo: repo, Digest: blobDigest(n / 2)},
		DeleteRepository{Repo: "b"}, RestoreRepository{Repo: "b", As: "b"}, firstBatch(Sweep{Hour: 1}),
		setPolicy(Policy{Pattern: "a", KeepUntagged: one[uint32](h, MinKeepUntagged, 500, KeepForever)}),
		MountBlob{Repo: "c", Digest: blobDigest(n)}, Purge{Repo: repo, Digest: other},
	))
}

func TestForecastEqualsWhatIsFreed(t *testing.T) {
	tier.Full(t)

	for seed := range uint64(20) {
		s := openForSweeps(t)
		h := &history{rnd: rand.New(rand.NewPCG(seed, 1)), put: []digest.Digest{blobDigest(99)}}
		for range 15 {
			changeImages(t, s, h)
		}

		for _, sweep := range []Sweep{{Repo: one(h, oci.Repo("a"), "b", "")}, {}, {Untagged: true}} {
			want := sumForecast(t, s, sweep.Repo, func(amount Reclaimable) bool { return sweep.Untagged || !amount.Untagged })
			if freed, _ := sweepInBatches(t, s, sweep); freed != want {
				t.Errorf("seed %d, %+v: the sweep freed %b bytes (one bit per blob), want the forecast %b",
					seed, sweep, freed, want)
			}
		}
		_ = s.Close()
	}
}

func TestForecastPredictsWhenSpaceIsFreed(t *testing.T) {
	s := openForSweeps(t)
	must(t, s, setPolicy(Policy{Pattern: "a", Undo: 24}))
	subject := push(t, s, "a", []int{0}, "", "t")
	push(t, s, "a", []int{1}, subject)
	push(t, s, "a", []int{2}, "", attachedTag(hashOf(subject), ".sig"))
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "t"}}})

	why, err := s.WhyIn("a", blobDigest(1))
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(why[0].Until).Round(time.Hour); left != 73*time.Hour {
		t.Errorf("the attachment's layer is kept for another %v, want 73h (reasons: %+v)", left, why)
	}

	var want []int64
	for hour := range time.Duration(75) {
		want = append(want, forecastBytes(t, s, "a", hour))
	}

	for hour := range want {
		must(t, s, SweepBatch{Sweep: Sweep{Hour: uint32(hour)}, Size: 100})
		if stats, _ := s.GCStats(); stats.TotalFreed != want[hour] {
			t.Errorf("hour %d: freed %d bytes, but the forecast was %d", hour, stats.TotalFreed, want[hour])
		}
	}
}

func TestForecastIsCachedUntilARelevantChange(t *testing.T) {
	s := openForSweeps(t)
	expect := func(want int64) *repoForecast {
		t.Helper()
		if got := forecastBytes(t, s, "a", allHours); got != want {
			t.Errorf("the forecast is %d bytes, want %d", got, want)
		}
		return s.forecasts.forecasts[2]
	}

	expireUntagged(t, s)
	push(t, s, "a", []int{0, 1}, "")
	first := expect(3)

	push(t, s, "b", []int{2}, "", "t")
	push(t, s, "c", []int{2}, "", "t")
	if expect(3) != first {
		t.Error("the forecast was recomputed after pushes to unrelated repositories, want the cached one")
	}

	push(t, s, "b", []int{1}, "", "t")
	expect(1)

	must(t, s, setPolicy(Policy{Pattern: "a", KeepUntagged: KeepForever}))
	expect(0)

	leader := openForSweeps(t)
	expireUntagged(t, leader)
	for range 8 {
		push(t, leader, "a", []int{3}, "")
	}
	_, data := snapshotOf(t, leader)
	if err := install(s, data); err != nil {
		t.Fatal(err)
	}
	expect(8)
}

func TestSweepBatchCountScalesWithTheGarbage(t *testing.T) {
	measure := func(images int) (small, large int) {
		s := openForSweeps(t)
		expireUntagged(t, s)
		for i := range images {
			push(t, s, "large", []int{10 + i}, "")
		}
		push(t, s, "small", []int{0}, "")
		must(t, s, Purge{Repo: "large", Digest: push(t, s, "large", []int{1}, "")})

		for _, sweep := range []Sweep{{Repo: "large", Revoked: true}, {Repo: "large", Trash: true}, {Repo: "small"}} {
			_, batches := sweepInBatches(t, s, sweep)
			small += batches
		}

		if _, batches := sweepInBatches(t, s, Sweep{Trash: true}); batches != 2*images/readsPerRemoval {
			t.Errorf("skipping the leases of %d images took %d batches, want %d", images, batches, 2*images/readsPerRemoval)
		}

		must(t, s, DeleteRepository{Repo: "large"})
		_, large = sweepInBatches(t, s, Sweep{Repo: "large", Trash: true})
		if counts, _ := s.Counts(); counts.Blobs != 0 {
			t.Errorf("%d blobs remain after the sweeps, want 0", counts.Blobs)
		}
		return small, large
	}

	small, large := measure(20)
	if gotSmall, gotLarge := measure(80); gotSmall != small || gotLarge > 4*large {
		t.Errorf("batches with 4x the images: small sweeps %d to %d, want no change; large sweep %d to %d, want at most 4x",
			small, gotSmall, large, gotLarge)
	}
}

func TestRoutineSweepYieldsToForcedSweep(t *testing.T) {
	s := openForSweeps(t)
	must(t, s, DeleteManifest{Repo: "a", Digest: push(t, s, "a", []int{3}, "")})
	must(t, s, SweepBatch{Sweep: Sweep{Before: s.AppliedIndex() + 1, Trash: true}, Size: 1})
	must(t, s, SweepBatch{Sweep: Sweep{Hour: 1}, Size: 100})

	if freed, _ := sweepInBatches(t, s, Sweep{Revoked: true}); freed != 8 {
		t.Errorf("the forced sweep freed %d bytes, want 8", freed)
	}
}
