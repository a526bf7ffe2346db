package backup

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// writePoint stores a backup with one blob, and returns the name of that blob's file. The summary has the given date.
func writePoint(t *testing.T, at files, folder, date string) string {
	if err := claimTarget(t, at); err != nil {
		t.Fatal(err)
	}

	encoder, err := newEncoder(nil)
	if err != nil {
		t.Fatal(err)
	}

	blob := digest.FromString(folder)
	writeAll(t, at, string(encoder.EncodeAll(appendListLine(nil, blob, 1), nil)), folder+listFile)
	writeAll(t, at, `{"time":"`+date+`T00:00:00Z"}`, folder+summaryFile)
	writeAll(t, at, "x", folder+stateFile, blobFile(blob))
	return blobFile(blob)
}

// wantFiles checks that the named files can still be read.
func wantFiles(t *testing.T, at files, names ...string) {
	t.Helper()

	for _, name := range names {
		if _, err := read(t.Context(), at, name); err != nil {
			t.Errorf("reading %s failed with %v, want the file to have been kept", name, err)
		}
	}
}

func TestUnreadableListOfARenamedBackupStopsExpiry(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		const renamed, old = "points/audit/", "points/2020-01-01T000000Z/"
		blob := writePoint(t, at, renamed, "2019-01-01")
		writePoint(t, at, old, "2020-01-01")
		writePoint(t, at, "points/2021-01-01T000000Z/", "2021-01-01")

		wantRefusal := func() {
			t.Helper()

			err := (&Target{files: at}).Expire(t.Context(), Keep{days: 1}, "")
			if err == nil || !strings.Contains(err.Error(), "points/audit") {
				t.Errorf("Expire = %v, want an error that names the folder points/audit", err)
			}
			wantFiles(t, at, blob, old+summaryFile)
		}

		list, err := read(t.Context(), at, renamed+listFile)
		if err != nil {
			t.Fatal(err)
		}
		for _, length := range []int{0, 2, 4, 6, 20, len(list) - 1} {
			writeAll(t, at, string(list[:length]), renamed+listFile)
			wantRefusal()
		}

		if err := at.remove(t.Context(), renamed+listFile); err != nil {
			t.Fatal(err)
		}
		wantRefusal()
	})
}

func TestBackupWithAWrongTimeInItsSummaryIsKept(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		const newest = "points/2021-01-01T000000Z/"
		writePoint(t, at, "points/2020-01-01T000000Z/", "2020-01-01")
		blob := writePoint(t, at, newest, "2001-01-01")

		if err := (&Target{files: at}).Expire(t.Context(), Keep{days: 1}, ""); err != nil {
			t.Fatal(err)
		}
		wantFiles(t, at, blob, newest+stateFile)
	})
}

func TestBackupInASubfolderKeepsItsLayers(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		blob := writePoint(t, at, "points/audits/2019-01-01T000000Z/", "2019-01-01")
		writeAll(t, at, "x", "points/audits/notes.txt")
		writePoint(t, at, "points/2021-01-01T000000Z/", "2021-01-01")

		if err := (&Target{files: at}).Expire(t.Context(), Keep{days: 1}, ""); err != nil {
			t.Fatal(err)
		}
		wantFiles(t, at, blob)
	})
}

func TestIncompleteBackupDoesNotReplaceTheLastCompleteOne(t *testing.T) {
	eachTarget(t, func(t *testing.T, at files) {
		const older, complete = "points/2020-01-01T000000Z/", "points/2020-01-02T000000Z/"
		const incomplete, repaired = "points/2020-01-03T000000Z/", "points/2020-01-04T000000Z/"

		wantExpiry := func(folder string) {
			t.Helper()

			if err := (&Target{files: at}).Expire(t.Context(), Keep{days: 1}, ""); err != nil {
				t.Fatal(err)
			}
			if _, err := read(t.Context(), at, folder+summaryFile); err == nil {
				t.Errorf("the backup %s still exists, want it to have expired", folder)
			}
		}

		writePoint(t, at, older, "2020-01-01")
		blob := writePoint(t, at, complete, "2020-01-02")
		writePoint(t, at, incomplete, "2020-01-03")
		lost := digest.FromString("lost").String()
		writeAll(t, at, `{"time":"2020-01-03T00:00:00Z","missing":["`+lost+`"]}`, incomplete+summaryFile)

		wantExpiry(older)
		wantFiles(t, at, blob, complete+summaryFile, incomplete+summaryFile)

		writePoint(t, at, repaired, "2020-01-04")
		wantExpiry(complete)
	})
}
