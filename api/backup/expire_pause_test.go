package backup

import (
	"context"
	"fmt"
	"path"
	"testing"

	"github.com/opencontainers/go-digest"
)

// pausingFiles calls pause before it lists a folder.
type pausingFiles struct {
	files
	pause func(name string)
}

func (f pausingFiles) scan(ctx context.Context, folder string, visit func(string, int64)) error {
	f.pause(folder)
	return f.files.scan(ctx, folder, visit)
}

const (
	oldPoint   = "points/2020-01-01T000000Z/"
	keptPoint  = "points/2021-01-01T000000Z/"
	laterPoint = "points/2022-01-01T000000Z/"
)

// writeUnusedBlobs stores blobs that no backup needs, and returns the names of their files.
func writeUnusedBlobs(t *testing.T, at files, count int) []string {
	var names []string
	for i := range count {
		names = append(names, blobFile(digest.FromString(fmt.Sprint(i))))
	}

	writeAll(t, at, "x", names...)
	return names
}

func countBlobs(t *testing.T, at files) int {
	blobs, err := listFolder(t.Context(), at, "blobs/sha256")
	must(t, err)
	return len(blobs)
}

// An expiry is paused before it deletes a backup, before it lists the blobs, or between two batches of deletions.
// Whatever has ended its right to delete in the meantime, it must delete nothing more, and fail.
func TestPausedExpiryDeletesNothingMore(t *testing.T) {
	for cause, takeOver := range map[string]func(t *testing.T, target *Target){
		"its lock is gone": func(t *testing.T, target *Target) {
			must(t, target.bucket.remove(t.Context(), target.bucket.lockFile))
		},
		"another backup is running": func(t *testing.T, target *Target) {
			writeAll(t, target.bucket, "", path.Join(locksFolder, "00000000-0000-0000-0000-000000000000"))
		},
		"another backup has appeared": func(t *testing.T, target *Target) {
			writeAll(t, target.bucket, "x", laterPoint+stateFile)
		},
		"another node leads": func(t *testing.T, target *Target) {
			_, state := newDirAndState(t)
			snapshots, err := Snapshots{State: state.State, Log: deposedLeader{new(bool)}}.target(target.bucket.Folder, nil)
			must(t, err)
			target.checkLeader = snapshots.checkLeader
		},
	} {
		for _, moment := range []string{"points", "blobs/sha256", "the second batch"} {
			t.Run(cause+" at "+moment, func(t *testing.T) {
				b, _ := newBucket(t)
				writePoint(t, b, oldPoint, "2020-01-01")
				writePoint(t, b, keptPoint, "2021-01-01")
				writeUnusedBlobs(t, b, deletionBatch+1)

				target := &Target{bucket: b}
				var blobs, listings int
				pause := func() {
					takeOver(t, target)
					blobs = countBlobs(t, b)
				}

				target.files = pausingFiles{b, func(folder string) {
					if folder != moment {
						return
					}
					// The first listing of the backups is the one that the expiry relies on.
					if listings++; listings == 2 || folder != "points" {
						pause()
					}
				}}
				target.OnStep = func(done, _ int64, _ string) {
					if done > 0 && moment == "the second batch" {
						pause()
					}
				}

				if err := target.Expire(t.Context(), Keep{days: 1}, ""); err == nil {
					t.Error("the expiry succeeded, want an error")
				}
				if left := countBlobs(t, b); left != blobs {
					t.Errorf("%d blobs are left, want all %d that existed during the pause", left, blobs)
				}
				if moment == "points" {
					wantFiles(t, b, oldPoint+summaryFile)
				}
			})
		}
	}
}

// deposedLeader believes that it leads until it has asked a quorum.
type deposedLeader struct{ hasAsked *bool }

func (l deposedLeader) Leading() bool { return !*l.hasAsked }

func (l deposedLeader) Current(context.Context) error {
	*l.hasAsked = true
	return nil
}
