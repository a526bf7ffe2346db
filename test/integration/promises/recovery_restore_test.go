package promises

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/internal/disk"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// ofTheCluster lists the prefixes of the state keys that a restored cluster doesn't inherit.
var ofTheCluster = []string{
	"nodes ", "proposers ", "answers ", "invites ", "meta ", "settings cluster_id",
	"audit ", // The backup and the restore add records. TestAuditOutlivesAllNodes checks the others.
}

// restorableState returns all keys of a node's state that a new cluster must take over.
func restorableState(c *harness.Cluster, x *harness.Node) map[string]string {
	_, all, err := x.Content()
	c.Must(err)
	maps.DeleteFunc(all, func(k, _ string) bool {
		return slices.ContainsFunc(ofTheCluster, func(prefix string) bool { return strings.HasPrefix(k, prefix) })
	})

	// The record of the replication settings also has the flags of the nodes.
	all["settings replication"] = fmt.Sprint(x.State().Replication())
	return all
}

// A cluster of any size that is restored has the same images, histories, deleted images, users, permissions and
// policies as the first one, byte for byte. Passwords and secrets work as before.
func TestRestoreIsComplete(t *testing.T) {
	t.Parallel()
	for _, size := range tier.Pick([]int{3}, []int{1, 3, 7}) {
		bubble.Run(t, fmt.Sprint(size), func(t *testing.T) { testRestoreIsComplete(t, size) })
	}
}

func testRestoreIsComplete(t *testing.T, size int) {
	c := harness.Start(t, 3)
	admin := c.Nodes[0].Control()
	_, err := client.AddUser.Do(t.Context(), admin, client.UserRequest{Name: "root", Password: "root's password"})
	c.Must(err)
	robot, err := client.AddRobot.Do(t.Context(), admin, client.RobotRequest{
		Name: "ci", Grants: []client.Grant{{Right: "pull", Pattern: "**"}},
	})
	c.Must(err)
	c.Must(client.SetPolicy.Run(t.Context(), admin,
		client.Policy{Pattern: "team/**", Undo: "7d", Immutable: []string{"v*"}}))
	c.Must(client.SetReplication.Run(t.Context(), admin, client.ReplicationRequest{Replicas: new(2)}))
	// Wait first, because the node would refuse a push that began before access control was on.
	c.Eventually("the second node turns access control on", func() bool {
		_, _, err := c.Nodes[1].Want(401, "GET", "/v2/", nil)
		return err == nil
	})
	root := c.Nodes[1].As(ociclient.Basic("root", "root's password"))
	old, now := harness.NewImage("team/app", "latest", 5000), harness.NewImage("team/app", "latest", 6000)
	gone, dropped := harness.NewImage("team/app", "gone", 7000), harness.NewImage("old/app", "1", 8000)
	for _, img := range []harness.Image{old, now, gone, dropped} {
		c.Must(root.PushPatiently(img))
	}
	_, err = client.DeleteImages.Do(t.Context(), admin,
		client.DeleteRequest{Repository: gone.Repo, Digest: string(gone.Digest)})
	c.Must(err)
	c.Must(client.DeleteRepository.Run(t.Context(), admin, client.RepositoryName{Repository: dropped.Repo}))
	dir := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
	p, err := dir.Run(t.Context(), admin, noProgress)
	c.Must(err)
	want := restorableState(c, c.Nodes[0])

	c = harness.Start(t, size)
	for _, x := range c.Nodes {
		x.Kill()
		x.Wipe()
	}
	c.Must(repair.Restore(c.Nodes[0].Dir, "", func(state string, blob backup.Paths) error {
		_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
		return err
	}))
	for _, x := range c.Nodes {
		x.Start()
		c.WaitReady()
	}
	for _, x := range c.Nodes {
		got := restorableState(c, x)
		for k := range want {
			if got[k] != want[k] {
				t.Errorf("restored state of %s: key %q = %q, want %q", x.Name, k, got[k], want[k])
			}
		}
		if len(got) != len(want) {
			t.Errorf("the restored state of %s has %d keys, want %d", x.Name, len(got), len(want))
		}
	}
	last := c.Nodes[size-1]
	root, ci := last.As(ociclient.Basic("root", "root's password")), last.As(ociclient.Basic("ci", robot.Secret))
	c.Must(ci.PullPatiently(now))
	admin = last.Control()
	c.Must(client.RestoreRepository.Run(t.Context(), admin, client.RepositoryRequest{Repository: dropped.Repo}))
	c.Must(client.SetTags.Run(t.Context(), admin, client.SetTagsRequest{
		Repository: gone.Repo, Digest: string(gone.Digest), Tags: []string{gone.Tag},
	}))
	c.Must(client.SetTags.Run(t.Context(), admin, client.SetTagsRequest{
		Repository: old.Repo, Digest: string(old.Digest), Tags: []string{old.Tag}, Replace: true,
	}))
	for _, img := range []harness.Image{old, gone, dropped} {
		c.Must(root.PullPatiently(img))
	}
	_, _, err = ci.Want(http.StatusForbidden, "PUT", "/v2/team/app/manifests/x", now.Manifest, "Content-Type",
		oci.TypeOCIManifest)
	c.Must(err)
}

// A folder in the place of a file stops a restore at the stage that writes this file.
func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		dir := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
		p, err := dir.Run(t.Context(), x.Control(), noProgress)
		c.Must(err)

		write := func(state string, blob backup.Paths) error {
			_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
			return err
		}
		blockedAt := func(path string) func() error {
			return func() error {
				err := repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
					c.Must(os.MkdirAll(filepath.Join(path, "folder"), 0o700))
					return write(state, blob)
				})
				if err == nil {
					t.Errorf("a restore succeeded although it couldn't write %s", path)
				}
				return os.RemoveAll(path)
			}
		}
		complete := func() error { return repair.Restore(x.Dir, "", write) }

		for stage, interrupt := range map[string]func() error{
			"the state":    blockedAt(x.StatePath() + ".restored"),
			"a blob":       blockedAt(x.BlobPath(img.AnyBlob())),
			"the identity": blockedAt(filepath.Join(x.Dir, "node.json"+disk.TempSuffix)),
			"the log":      blockedAt(filepath.Join(x.Dir, "raft.db")),
			"the renaming": func() error { return errors.Join(complete(), os.Rename(x.StatePath(), x.StatePath()+".restored")) },
			"the output":   complete,
		} {
			x.Kill()
			x.Wipe()
			c.Must(interrupt())
			if err := complete(); err != nil {
				t.Fatalf("repeat a restore that was interrupted at %s: %v", stage, err)
			}

			x.Start()
			c.WaitReady()
			c.Whole(img)
		}

		x.Stop()
		wantErrorWith(t, "restore over a node that has run", complete(), "has a node's data")
		recoverNode(c, x)
		wantErrorWith(t, "restore over a recovered node", complete(), "has a node's data")
		x.Start()

		// The last step of pairing a blob directory writes its owner.
		dataDir, blobDir := t.TempDir(), t.TempDir()
		_ = repair.Restore(dataDir, blobDir, func(string, backup.Paths) error { return os.ErrClosed })
		c.Must(os.Remove(filepath.Join(blobDir, "owner")))
		c.Must(repair.Restore(dataDir, blobDir, write))
	})
}

// Expiry removes no backup if it can't read which layers the others need.
func TestExpireRemovesNothingIfABlobListIsDamaged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		path := filepath.Join(t.TempDir(), "saved")
		dir := openBackupTarget(c, path, backup.Options{})

		var p backup.Point
		for range 2 {
			var err error
			p, err = dir.Run(t.Context(), c.Nodes[0].Control(), noProgress)
			c.Must(err)
		}

		lists, err := filepath.Glob(filepath.Join(path, "points/*/blobs.zst"))
		c.Must(err)
		keep, err := backup.ParseKeep("1d")
		c.Must(err)

		for _, content := range []string{"damaged", ""} {
			c.Must(os.WriteFile(lists[1], []byte(content), 0o600))
			if found, err := dir.Verify(t.Context()); err != nil || len(found.Faults) != 1 {
				t.Errorf("Verify with the blob list %q = %q, %v, want one fault", content, found.Faults, err)
			}
			if dir.Expire(t.Context(), keep, p.Cluster) == nil {
				t.Errorf("Expire with the blob list %q succeeded, want an error", content)
			}
		}

		if points, err := dir.Points(t.Context()); err != nil || len(points) != 2 {
			t.Errorf("backups after the failed expiry = %v, %v, want both kept", points, err)
		}
	})
}

// A restored node exits if its peers have a different secret, because it can't tell whether they are empty replacement
// machines or another cluster. Once it has their secret, it starts and they join it.
func TestRestoredNodeExitsIfPeersHaveAnotherSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		dir := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
		p, err := dir.Run(t.Context(), x.Control(), noProgress)
		c.Must(err)

		x.Kill()
		x.Wipe()
		c.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
			_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
			return err
		}))

		fresh := c.AddStranger()
		fresh.Start()
		x.Start()
		c.Eventually("the restored node exits", x.Ended)

		secret, err := os.ReadFile(fresh.SecretFile())
		c.Must(err)
		c.Must(os.WriteFile(x.SecretFile(), secret, 0o600))
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// A restored cluster continues the rotation in its backup, so that the old secret expires.
func TestRestoreContinuesSecretRotation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		_, err := client.RotateSecret.Do(t.Context(), x.Control(), client.RotateSecretRequest{})
		c.Must(err)

		dir := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
		p, err := dir.Run(t.Context(), x.Control(), noProgress)
		c.Must(err)

		x.Kill()
		x.Wipe()
		c.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
			_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
			return err
		}))

		x.Start()
		c.WaitReady()
		waitRotation(c, "keep", 2)
	})
}

// A backup with a damaged summary can still be restored. It blocks no other backup, and never expires.
func TestBackupWithADamagedSummaryCanBeRestored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x, path := c.Nodes[0], filepath.Join(t.TempDir(), "saved")
		dir := openBackupTarget(c, path, backup.Options{})
		keep, err := backup.ParseKeep("1d")
		c.Must(err)

		for range 2 {
			_, err := dir.RunAndExpire(t.Context(), x.Control(), keep, noProgress)
			c.Must(err)
			summaries, err := filepath.Glob(filepath.Join(path, "points/*/summary.json"))
			c.Must(err)
			c.Must(os.WriteFile(summaries[len(summaries)-1], []byte("damaged"), 0o600))
		}

		if found, err := dir.Verify(t.Context()); err != nil || len(found.Faults) != 2 {
			t.Errorf("Verify with two damaged summaries = %q, %v, want 2 faults", found.Faults, err)
		}
		p, err := dir.Find(t.Context(), time.Time{})
		c.Must(err)

		x.Kill()
		x.Wipe()
		c.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
			_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
			return err
		}))

		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}
