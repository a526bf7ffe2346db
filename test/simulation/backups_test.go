package simulation

import (
	"path/filepath"
	"sync"

	"pier/api/backup"
	"pier/api/client"
	"pier/test/kit/stranger"
)

func (s *simulation) openBackups(dir string) *backup.Target {
	target, err := backup.Open(dir, backup.Options{})
	s.cluster.Must(err)
	return target
}

// verifyBackups reports a violation if any backup in the target is damaged.
func (s *simulation) verifyBackups(target *backup.Target) {
	verified, err := target.Verify(s.t.Context())
	s.must("verify a backup", err)

	if len(verified.Faults) > 0 {
		s.failf("the backup is damaged: %v", verified.Faults)
	}
}

// sweepDuringBackup lets an image's undo period end in the middle of a backup, which must hold off its removal. A
// second backup then repairs and replaces the first one.
func sweepDuringBackup(s *simulation) bool {
	dir := s.t.TempDir()
	target := s.openBackups(dir)

	kept := s.mustPush(s.anyImage(s.newName("team/saved"), "latest"))
	expiring := s.mustPush(s.anyImage(s.newName("brief/app"), "latest"))
	s.skipHours(1)
	s.must("delete a tag", s.untag(expiring))
	s.skipHours(briefUndo)

	sweep := sync.OnceFunc(func() {
		s.skipHours(1)
		wantAdminCallRefused(s, client.Collect, client.CollectRequest{Repository: expiring.Repo}, "interferes with a backup")
		if !s.isStored(expiring) {
			s.failf("garbage collection removed %s during a backup, want it kept until the backup ends", nameOf(expiring))
		}
		s.recordCoverage(sweepMetBackup)
	})
	target.OnStep = func(_, _ int64, step string) {
		if step == "downloading the state" {
			sweep()
		}
	}

	s.backUpAndExpire(target)
	s.await(retryTimeout, "sweeps don't resume after a backup", func() bool { return !s.isStored(expiring) })

	s.flipBit(filepath.Join(dir, "blobs", "sha256", layerOf(kept).Encoded()))
	verified, err := target.Verify(s.t.Context())
	if err == nil && len(verified.Faults) == 0 {
		s.failf("Verify found no fault although a layer in the backup is damaged")
	}

	stranger.Files(s.t, dir, "notes.txt", "blobs/sha256/notes.txt")
	point := s.backUpAndExpire(target)
	s.verifyBackups(target)

	restored := inRepo(s.newName("team/restored"), kept)
	acknowledge := s.tags.begin(restored)
	control := s.anyNode().Control()
	_, err = target.RestoreRepositories(s.t.Context(), point, kept.Repo, restored.Repo, control, ignoreProgress)
	s.must("restore a repository from a backup", err)
	acknowledge()
	return true
}

// backUpAndExpire takes a backup of a healthy cluster, which must replace the earlier backups of the day.
func (s *simulation) backUpAndExpire(target *backup.Target) backup.Point {
	keep, err := backup.ParseKeep("1d")
	s.cluster.Must(err)

	point, err := target.RunAndExpire(s.t.Context(), s.anyNode().Control(), keep, ignoreProgress)
	s.must("back up a healthy cluster", err)
	if len(point.Missing) > 0 {
		s.failf("the backup of a healthy cluster lacks %v", point.Missing)
	}

	points, err := target.Points(s.t.Context())
	s.must("list the backups", err)
	if len(points) != 1 || !points[0].Time.Equal(point.Time) {
		s.failf("the backup from %s should be the only one, but there are %+v", point.Time, points)
	}
	return point
}
