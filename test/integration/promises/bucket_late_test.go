package promises

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

func TestBackupThatHasLostItsLockStaysUnfinished(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, false)
		s.push("app", 1000)

		s.s3.Intercept("PUT .*/blobs.zst", func(w http.ResponseWriter, r *http.Request) {
			isOther := func(key string) bool { return !strings.Contains(key, "writers/") }
			s.s3.Expire(slices.DeleteFunc(s.s3.Keys(""), isOther))
			s.s3.Store.ServeHTTP(w, r)
		})
		s.wantError(s.create(), "took over its lock")
		s.wantAtMostRequests("PUT .*/summary.json", 0)
	})
}

// The lock of a backup can expire during an outage, so a repeated deletion needs a new confirmation.
func TestExpiryConfirmsItsLockBeforeItRepeatsADeletion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, false)
		s.push("app", 1000)
		s.Must(s.create())

		keys := s.s3.Keys("")
		blob := keys[slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, "blobs/sha256/") })]
		unused := blob[:len(blob)-64] + strings.Repeat("0", 64)
		s.s3.Put(unused, []byte("x"))

		var failures atomic.Int64
		s.s3.Intercept("DELETE .*/blobs/", func(w http.ResponseWriter, r *http.Request) {
			// The S3 library makes three attempts by itself.
			if failures.Add(1) > 3 {
				s.s3.Store.ServeHTTP(w, r)
				return
			}
			s.s3.Delete(strings.Split(blob, "blobs/")[0] + "writers/")
			fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown")(w, r)
		})

		s.wantError(s.create(), "took over its lock")
		if len(s.s3.Keys(unused)) == 0 {
			t.Error("the backup deleted a blob after it had lost its lock, want the blob kept")
		}
	})
}

func TestCleanupReplacesALostSnapshotBeforeItDeletes(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, img harness.Image) {
		// The bucket loses the snapshot that allows the deletion, just after it was written.
		var isLost atomic.Bool
		s.s3.Intercept("DELETE ", func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/writers/") && !isLost.Swap(true) {
				s.s3.Delete(pointKeys)
			}
			if strings.Contains(r.URL.Path, blobKeys) && len(s.s3.Keys(pointKeys)) == 0 {
				t.Errorf("%s was deleted while the bucket had no snapshot, want a new snapshot first", r.URL.Path)
			}
			s.s3.Store.ServeHTTP(w, r)
		})

		s.deleteAndCollect(img)
		s.awaitDeletions()
		if !isLost.Load() || len(s.s3.Keys(pointKeys)) == 0 {
			t.Errorf("the snapshots after the cleanup = %q, want one that replaces the lost one", s.s3.Keys(pointKeys))
		}
	})
}
