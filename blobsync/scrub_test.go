package blobsync

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/test/kit/bubble"
)

// A manually started scrub may take longer than the pause between two directories. It must still be reported as
// complete during the next pause.
func TestSlowManualScrubIsReportedAsComplete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk, err := store.Open(store.Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		const pause = scrubInterval / store.Folders
		slowCheck := func(context.Context) (int64, error) {
			time.Sleep(pause * 3 / 2)
			return 0, nil
		}

		x := &testNode{id: "n1", cluster: &testCluster{t: t, changed: make(chan struct{})}}
		if x.Sync, err = New(Config{CheckState: slowCheck}, disk, x.cluster, x); err != nil {
			t.Fatal(err)
		}
		go x.comparer.run(t.Context())
		go x.scrubber.run(t.Context())

		if before := x.Scrub(true); !before.Checked.IsZero() {
			t.Errorf("status before the first scrub = %+v, want no completion time", before)
		}

		time.Sleep(2*pause + pause/4)
		if after := x.Scrub(false); after.Done != 1 || after.Checked.IsZero() {
			t.Errorf("status after the scrub = %+v, want Done 1 and a completion time", after)
		}
	})
}

// A scrub that couldn't repair all damage records no completion time. The next successful one does.
func TestScrubReportsOnlyCompletePasses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk, err := store.Open(store.Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		failure := errors.New("no other node answers")
		x := &testNode{id: "n1", cluster: &testCluster{t: t, changed: make(chan struct{})}}
		check := func(context.Context) (int64, error) { return 1, failure }
		if x.Sync, err = New(Config{CheckState: check}, disk, x.cluster, x); err != nil {
			t.Fatal(err)
		}
		go x.comparer.run(t.Context())
		go x.scrubber.run(t.Context())

		for _, failure = range []error{failure, nil} {
			synctest.Wait()
			x.Scrub(true)
			synctest.Wait()
			if after := x.Scrub(false); after.Done != 1 || after.Checked.IsZero() != (failure != nil) {
				t.Errorf("status after a scrub with the error %v = %+v, want Done 1, and a completion time only without an error",
					failure, after)
			}
		}
	})
}

func TestRequestedScrubFindsDeletedFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		source, x := g.nodes[0], g.nodes[1]
		b := source.push(payload(100, "b"))
		x.waitForBlob(b)
		time.Sleep(time.Minute)

		source.down.Store(true)
		if err := os.Remove(store.Path(x.dir, b.Digest)); err != nil {
			t.Fatal(err)
		}

		x.Scrub(true)
		synctest.Wait()
		if done, missing := x.Scrub(false).Done, x.Stats().Missing; done != 1 || missing != 1 {
			t.Errorf("the scrub's progress is %v with %d missing blobs, want 1 and the deleted blob", done, missing)
		}

		source.down.Store(false)
		x.waitForBlobWithin(time.Minute, b)
	})
}

// newScrubbedStore returns a store with the given blobs.
func newScrubbedStore(t *testing.T, blobs [][]byte) *store.Store {
	dir := t.TempDir()
	disk, err := store.Open(store.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}

	for _, content := range blobs {
		hash := digest.FromBytes(content).Encoded()
		path := filepath.Join(dir, "blobs", "sha256", hash[:2], hash)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	return disk
}

// scrubFor starts a node's scrubber, stops it after the uptime, and returns how many files it has verified.
func scrubFor(t *testing.T, disk *store.Store, uptime time.Duration, request bool) int64 {
	x := &testNode{id: "n1", cluster: &testCluster{t: t, changed: make(chan struct{})}}
	check := func(context.Context) (int64, error) { return 0, nil }

	var err error
	if x.Sync, err = New(Config{CheckState: check}, disk, x.cluster, x); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), uptime)
	defer cancel()

	go x.comparer.run(ctx)

	x.Scrub(request)
	x.scrubber.run(ctx)
	return x.Scrub(false).Files
}

func TestScrubReachesEveryBlobOfAMachineThatRunsAnHourADay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var blobs [][]byte
		for i := range 100 {
			blobs = append(blobs, []byte{byte(i)})
		}
		disk := newScrubbedStore(t, blobs)

		var verified int64
		for range 31 {
			verified += scrubFor(t, disk, time.Hour, false)
			time.Sleep(23 * time.Hour)
		}

		if verified != int64(len(blobs)) {
			t.Errorf("in a month, the scrub has verified %d files, want each of the %d once", verified, len(blobs))
		}
	})
}

func TestScrubResumesWithinADirectory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size = 1 << 10

		var blobs [][]byte
		for i := 0; len(blobs) < 5; i++ {
			if content := fmt.Appendf(nil, "%0*d", size, i); strings.HasPrefix(digest.FromBytes(content).Encoded(), "00") {
				blobs = append(blobs, content)
			}
		}
		disk := newScrubbedStore(t, blobs)

		// Each start lasts for one and a half blobs.
		for start := range blobs {
			scrubFor(t, disk, size*time.Second/scrubRate*3/2, start == 0)
		}

		if progress := disk.ScrubProgress(); progress.Running || progress.Checked.IsZero() {
			t.Errorf("after as many starts as blobs, the progress is %+v, want a finished scrub", progress)
		}
	})
}
