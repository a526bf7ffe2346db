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
