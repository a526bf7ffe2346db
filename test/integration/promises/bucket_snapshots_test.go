package promises

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

const (
	snapshotsURL = bucketURL + "/snapshots"
	pointKeys    = "pier/snapshots/points/"
)

func (s *site) wantSnapshotFaults(count int) {
	s.T.Helper()

	result, err := s.openBackupTarget(snapshotsURL).Verify(s.T.Context())
	if err != nil || len(result.Faults) != count {
		s.T.Errorf("faults of the snapshots = %q, %v, want %d", result.Faults, err, count)
	}
	s.wantText(result.Unchecked, "weren't read")
}

// wantKeys checks that the bucket still has the given objects.
func (s *site) wantKeys(keys []string) {
	s.T.Helper()

	for _, key := range keys {
		if len(s.s3.Keys(key)) == 0 {
			s.T.Errorf("%s was deleted, want it kept", key)
		}
	}
}

func TestRolledBackNodeKeepsTheNewerSnapshot(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		x := s.Nodes[0]
		s.Quiesce()
		saved := x.SaveDisk()
		s.push("release", 5000)
		s.takeSnapshot()
		newer := s.s3.Keys(pointKeys)

		x.Kill()
		x.RestoreDisk(saved)
		x.Start()
		s.WaitReady()
		s.takeSnapshot()
		s.takeSnapshot()

		s.wantKeys(newer)
		if keys := s.s3.Keys(pointKeys); len(keys) != 2*len(newer) {
			t.Errorf("snapshot files = %q, want those of two snapshots: the last before the disk rollback, and the newest", keys)
		}
	})
}

func TestRefusedLayerMakesTheSnapshotIncomplete(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, cold harness.Image) {
		complete := append(s.s3.Keys(pointKeys), s.s3.Keys(blobKeys)...)
		s.s3.Intercept("partNumber", fakes3.Refuse(http.StatusBadRequest, "InvalidArgument"))
		large := s.push("large", 17*mib)
		s.deleteAndCollect(cold)
		s.takeSnapshot()
		advanceClock(10 * time.Second)

		if got := s.bucket().Incomplete; !slices.Equal(got, []string{"large:1"}) {
			t.Errorf("incomplete images = %q, want large:1", got)
		}
		s.wantKeys(complete)

		s.deleteAndCollect(large)
		s.awaitDeletions()
	})
}

func TestStatusListsOnlyIncompleteImagesThatTheCallerMayPull(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("PUT .*/blobs/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.push("own", 5000)
		s.push("private", 6000)
		s.takeSnapshot()

		call(s, client.AddUser, client.UserRequest{Name: "root", Password: "a-long-password"})
		robot := call(s, client.AddRobot, client.RobotRequest{Name: "ci", Grants: []client.Grant{
			{Right: "monitor", Pattern: "**"}, {Right: "pull", Pattern: "own"},
		}})

		pipeline := s.Nodes[0].As(ociclient.Basic(robot.Name, robot.Secret))
		_, body, err := pipeline.Do(http.MethodGet, client.Prefix+"/bucket", nil)
		s.Must(err)
		if text := string(body); !strings.Contains(text, "own:1") || strings.Contains(text, "private") {
			t.Errorf("the robot sees %s, want own:1 as the only incomplete image", text)
		}
	})
}

func TestSnapshotDoesNotWaitForALongUpload(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("partNumber=2", func(w http.ResponseWriter, r *http.Request) {
			advanceClock(time.Minute)
			fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown")(w, r)
		})
		s.push("large", 17*mib)
		asked := call(s, client.SyncBucket, client.None{})

		s.await("a snapshot leaves the layer out", func(b client.Bucket) bool { return b.SnapshotLacks == 1 })
		if b := s.bucket(); b.Synced >= asked.Requested {
			t.Errorf("Synced = %d while a layer is still uploading, want less than %d, which would mark the sync as complete",
				b.Synced, asked.Requested)
		}

		s.s3.Heal()
		s.await("the sync ends", func(b client.Bucket) bool { return b.Synced >= asked.Requested && b.SnapshotLacks == 0 })
		s.wantAtMostRequests("partNumber=1", 1)
	})
}

func TestDeletionDuringASnapshotLeavesItComplete(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("PUT .*/blobs/", s.delay(55*time.Second))
		img := s.push("doomed", 100, 200, 300, 17*mib)
		asked := call(s, client.SyncBucket, client.None{})
		advanceClock(45 * time.Second)
		s.deleteAndCollect(img)

		s.await("a snapshot is taken", func(b client.Bucket) bool { return b.Synced >= asked.Requested })
		x := s.Nodes[0]
		if n := x.Logged("the snapshot is incomplete") + x.Logged("take a snapshot"); n > 0 {
			t.Errorf("failed or incomplete snapshots = %d, want none", n)
		}
	})
}

func TestLockOfAKilledLeaderBlocksNoSnapshot(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("DELETE .*/writers/", fakes3.Refuse(http.StatusForbidden, "AccessDenied"))
		s.takeSnapshot()

		old := s.Leader()
		old.Kill()
		s.Leader()
		old.Start()
		s.WaitReady()

		began := time.Now()
		s.takeSnapshot()
		if took := time.Since(began); took > time.Minute {
			t.Errorf("the next snapshot took %v, want at most 1m, without waiting for the killed leader's lock", took)
		}
	})
}

func TestOnlyAuthenticSnapshotsAreRestored(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		check := func(what string, trust backup.Trust, want error) {
			target := s.openWith(snapshotsURL+"/", trust)
			point, err := target.Find(t.Context(), time.Time{})
			s.Must(err)

			_, err = target.Restore(t.Context(), point, filepath.Join(t.TempDir(), "state"), nil, noProgress)
			if !errors.Is(err, want) {
				t.Errorf("restore with %s = %v, want %v", what, err, want)
			}
		}

		own := backup.Trust{SnapshotKeys: append([][]byte{{1}}, s.SnapshotKeys()...)}
		check("the secret among others", own, nil)
		check("no secret", backup.Trust{}, backup.ErrUnauthenticated)
		check("another secret", backup.Trust{SnapshotKeys: [][]byte{{1}}}, backup.ErrUnauthenticated)

		const state, summary = 1, 2 // positions in the list of a snapshot's files
		oldState := s.s3.Get(s.s3.Keys(pointKeys)[state])
		s.takeSnapshot()
		s.s3.Put(s.s3.Keys(pointKeys)[state], oldState)
		check("another snapshot's state", own, backup.ErrDamaged)

		s.s3.Put(s.s3.Keys(pointKeys)[summary], []byte("damaged"))
		check("a damaged summary", own, backup.ErrUnauthenticated)

		_, err := s.openBackupTarget(snapshotsURL).Run(t.Context(), s.Nodes[0].Control(), noProgress)
		s.Must(err)
		s.s3.Delete("pier/pier-bucket.mark")
		check("a planted full backup", own, backup.ErrUnauthenticated)
		check("authentication turned off", backup.Trust{Unauthenticated: true}, nil)
	})
}

func TestVerifyFindsMissingObjects(t *testing.T) {
	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		key := s.s3.Keys(blobKeys)[0]
		content := s.s3.Get(key)

		s.s3.Delete(key)
		s.wantSnapshotFaults(1)
		s.s3.Put(key, content[1:])
		s.wantSnapshotFaults(1)
		s.s3.Put(key, content)
		s.wantSnapshotFaults(0)
	})
}

func TestCopyOfTheSnapshotsIsAuthenticatedToo(t *testing.T) {
	withColdImage(t, 1, func(t *testing.T, s *site, _ harness.Image) {
		original := t.TempDir()
		planted, err := s.openBackupTarget(original).Run(t.Context(), s.Nodes[0].Control(), noProgress)
		s.Must(err)

		renamed := filepath.Join(t.TempDir(), "snapshots")
		s.Must(os.Rename(original, renamed))
		target := s.openBackupTarget(renamed)

		_, err = target.Restore(t.Context(), planted, filepath.Join(t.TempDir(), "state"), nil, noProgress)
		if !errors.Is(err, backup.ErrUnauthenticated) {
			t.Errorf("restore of a full backup among the snapshots = %v, want %v", err, backup.ErrUnauthenticated)
		}
	})
}
