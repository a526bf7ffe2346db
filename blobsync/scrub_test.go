package blobsync

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"pier/blobsync/store"
	"pier/test/kit/bubble"
)

// A pass that was asked for takes longer than the pause between two folders. It stays complete during the next pause.
func TestScrubStaysComplete(t *testing.T) {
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
		go x.scrubber.run(t.Context())

		if before := x.Scrub(true); !before.Checked.IsZero() {
			t.Errorf("before the pass: %+v", before)
		}

		time.Sleep(2*pause + pause/4)
		if after := x.Scrub(false); after.Done != 1 || after.Checked.IsZero() {
			t.Errorf("after the pass: %+v", after)
		}
	})
}

// After a check that left damage behind, the node doesn't report that it has checked everything. After the next, it
// does.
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
		go x.scrubber.run(t.Context())

		for _, failure = range []error{failure, nil} {
			synctest.Wait()
			x.Scrub(true)
			synctest.Wait()
			if after := x.Scrub(false); after.Done != 1 || after.Checked.IsZero() != (failure != nil) {
				t.Errorf("after a check with the error %v: %+v", failure, after)
			}
		}
	})
}
