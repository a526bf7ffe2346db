package promises

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/api/backup"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

func (s *backupSite) wantError(err error, text string) {
	s.T.Helper()

	if err == nil || !strings.Contains(err.Error(), text) {
		s.T.Errorf("the error is %v, want one with %q", err, text)
	}
}

// expireFirstBackup makes two backups, and deletes what the first one has written. It returns the image whose blobs are
// gone, and the image whose blobs remain.
func (s *backupSite) expireFirstBackup() (gone, remaining harness.Image) {
	gone = s.push("old", 100)
	s.Must(s.create())
	aged := s.s3.Keys("")

	remaining = s.push("new", 100)
	s.Must(s.create())
	for _, key := range aged {
		s.s3.Delete(key)
	}
	return gone, remaining
}

func TestBackupRepairsATargetThatHasLostItsOldestObjects(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, true)
		gone, _ := s.expireFirstBackup()
		keys := s.keys

		s.s3.Put("backups/oci-layout", nil)
		if _, ok := errors.AsType[*disk.ForeignError](s.create()); !ok {
			t.Error("the backup has accepted an unmarked target with another program's file, want a refusal")
		}
		s.s3.Delete("backups/oci-layout")

		s.keys = backup.Options{Dial: keys.Dial}
		s.wantError(s.create(), "is encrypted to "+keys.EncryptTo[0])
		s.wantError(s.restore(t.TempDir(), time.Time{}, gone), "add --identity")
		s.useNewKey()
		s.wantError(s.create(), "is encrypted to "+keys.EncryptTo[0])

		s.keys = keys
		s.Must(s.create())
		s.Must(s.restore(t.TempDir(), time.Time{}, gone))
	})
}

// The summaries of version 0.4.0 don't name their recipients.
func TestBackupReusesNoBlobWithAnUnknownKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, true)
		_, remaining := s.expireFirstBackup()
		for _, key := range s.s3.Keys("backups/points/") {
			s.s3.Put(key, regexp.MustCompile(`"recipients"`).ReplaceAll(s.s3.Get(key), []byte(`"unknown"`)))
		}

		s.keys.EncryptTo = nil
		s.wantError(s.create(), "is encrypted")

		s.useNewKey()
		s.Must(s.create())
		s.Must(s.restore(t.TempDir(), time.Time{}, remaining))
	})
}

func TestDirectoryIsRecognizedByItsBackupsAndRefusedByItsName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, true)
		backUpTo := func(dir string) error {
			target, err := backup.Open(dir, s.keys)
			s.Must(err)
			_, err = target.Run(t.Context(), s.node, noProgress)
			return err
		}

		dir := t.TempDir()
		s.Must(backUpTo(dir))
		s.Must(os.Remove(filepath.Join(dir, string(disk.BackupMark))))
		s.Must(os.Remove(filepath.Join(dir, "recipients")))
		s.Must(backUpTo(dir))

		reserved := filepath.Join(t.TempDir(), "snapshots")
		s.wantError(backUpTo(reserved), "isn't named snapshots")
		s.wantError(backUpTo("s3://images/a/snapshots/"), "isn't named snapshots")

		s.Must(os.Rename(dir, reserved))
		s.Must(backUpTo(reserved))
	})
}

func TestBackupFailsIfTheStoreDoesNotListIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, false)
		s.s3.Intercept("list-type", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "<ListBucketResult></ListBucketResult>")
		})

		s.wantError(s.create(), "doesn't list the backup")
	})
}

func TestMaintenancePageIsAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, false)
		img := s.push("app", 100)

		s.s3.Intercept("^PUT .*/blobs/", func(http.ResponseWriter, *http.Request) {})
		s.wantError(s.create(), "isn't from an S3 server")

		s.s3.Intercept("^PUT .*/blobs/", fakes3.MaintenancePage)
		s.wantError(s.create(), "Back soon")

		time.AfterFunc(20*time.Second, s.s3.Heal)
		s.Must(s.create())

		for _, requests := range []string{"list-type", "/blobs/", "summary"} {
			s.s3.Intercept(requests, fakes3.MaintenancePage)
			_, err := s.verify()
			s.wantError(err, "Back soon")
		}

		time.AfterFunc(20*time.Second, s.s3.Heal)
		s.Must(s.restore(t.TempDir(), time.Time{}, img))
	})
}

func TestBackupReportsAnAnnouncedExpiry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBackupSite(t, false)
		s.s3.Intercept("^PUT .*/points/", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("X-Amz-Expiration", `expiry-date="Sat, 01 Feb 2025 00:00:00 GMT", rule-id="thirty-days"`)
			s.s3.Store.ServeHTTP(w, r)
		})

		target := s.target()
		for _, wantWarning := range []bool{true, false} {
			_, err := target.Run(t.Context(), s.node, noProgress)
			s.Must(err)
			if got := target.Expiry(); strings.Contains(got, "thirty-days") != wantWarning {
				t.Errorf("the announcement is %q, want it to name the rule: %t", got, wantWarning)
			}
			s.s3.Heal()
		}
	})
}
