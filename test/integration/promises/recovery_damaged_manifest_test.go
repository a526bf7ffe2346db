package promises

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// On a single node, a damaged manifest is repaired by pushing the image again, or by restoring it from a backup.
func TestAPushReplacesADamagedManifest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, img := c.Nodes[0], harness.NewImage("team/app", "1", 1000)
		c.Must(x.Push(img))
		saved, p := backUpToDir(c, t.TempDir())

		for name, push := range map[string]func() error{
			"push": func() error { return x.Push(img) },
			"restore": func() error {
				_, err := saved.RestoreRepositories(t.Context(), p, "team/app", "", x.Control(), noProgress)
				return err
			},
		} {
			x.DamageManifest(img)
			if err := x.Pull(img); err == nil {
				t.Fatalf("before the %s, pulling the damaged manifest succeeded, want an error", name)
			}

			c.Must(push())
			if err := x.Pull(img); err != nil {
				t.Errorf("pull after the %s = %v, want the manifest to be repaired", name, err)
			}
		}
	})
}

// A node finds a damaged manifest that nobody pulls, and gets it from another node.
func TestScrubReplacesADamagedManifest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 2)
		img := harness.NewImage("team/app", "1", 1000)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)
		x := c.Nodes[1]
		x.DamageManifest(img)
		if _, err := x.State().Manifest("team/app", img.Digest); err == nil {
			t.Fatal("reading the damaged manifest succeeded, want an error")
		}
		_, err := client.StartScrub.Do(t.Context(), c.Nodes[0].Control(), client.ScrubRequest{})
		c.Must(err)
		c.Eventually("the manifest is repaired", func() bool {
			_, err := x.State().Manifest("team/app", img.Digest)
			return err == nil
		})
	})
}

// A backup fetches an intact copy of a damaged manifest from another node. If there is none, the backup and its
// restores report that image as lost, and still contain all other images.
func TestBackupRepairsOrReportsADamagedManifest(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		for _, nodes := range []int{1, 2} {
			c := harness.Start(t, nodes)
			x, bad, good := c.Nodes[0], harness.NewImage("team/a", "1", 1000), harness.NewImage("team/b", "1", 1000)
			c.Must(x.Push(bad))
			c.Must(x.Push(good))
			c.Whole(bad, good)

			x.DamageManifest(bad)
			var missing []digest.Digest
			if nodes == 1 {
				missing = []digest.Digest{bad.Digest}
			}

			saved, p := backUpToDir(c, t.TempDir())
			if !slices.Equal(p.Missing, missing) {
				t.Errorf("%d nodes: the backup lacks %v, want %v", nodes, p.Missing, missing)
			}

			dir := t.TempDir()
			lost, err := saved.Restore(t.Context(), p, filepath.Join(dir, "state.db"), func(d digest.Digest) string {
				return filepath.Join(dir, d.Encoded())
			}, noProgress)
			if err != nil || !slices.Equal(lost, missing) {
				t.Errorf("%d nodes: Restore reported %v as lost, want %v and no error; error: %v", nodes, lost, missing, err)
			}

			for _, img := range []harness.Image{bad, good} {
				c.Must(client.DeleteRepository.Run(t.Context(), x.Control(), client.RepositoryName{Repository: img.Repo}))
			}
			r, err := saved.RestoreRepositories(t.Context(), p, "team/**", "", x.Control(), noProgress)
			if err != nil || len(r.Lost) != len(missing) || r.Repositories != 2 {
				t.Errorf("%d nodes: RestoreRepositories = %+v, %v, want 2 repositories and %d lost images",
					nodes, r, err, len(missing))
			}
			c.Must(x.Pull(good))
		}
	})
}

// If no node has an intact copy of a manifest, the backup takes it from an earlier backup in the same directory.
func TestBackupTakesADamagedManifestFromAnEarlierBackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img, dir := harness.NewImage("team/a", "1", 1000), t.TempDir()
		c.Must(c.Nodes[0].Push(img))
		backUpToDir(c, dir)
		c.Nodes[0].DamageManifest(img)
		if _, p := backUpToDir(c, dir); len(p.Missing) > 0 {
			t.Errorf("digests missing from the second backup = %v, want none", p.Missing)
		}
	})
}

func TestBackupRepairsOrReportsADamagedManifestInTheTrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x, dir := c.Nodes[0], t.TempDir()
		backUpToDir(c, dir)

		_, err := client.DeleteImages.Do(t.Context(), x.Control(),
			client.DeleteRequest{Repository: img.Repo, Digest: string(img.Digest)})
		c.Must(err)
		x.DamageManifest(img)

		_, alone := backUpToDir(c, t.TempDir())
		if !slices.Equal(alone.DamagedInTrash, []digest.Digest{img.Digest}) || len(alone.Missing) > 0 {
			t.Errorf("a first backup = %+v, want a complete one that reports %s as damaged", alone, img.Digest)
		}

		saved, repaired := backUpToDir(c, dir)
		found, err := saved.Verify(t.Context())
		if err != nil || len(found.Faults) > 0 || len(repaired.DamagedInTrash) > 0 {
			t.Errorf("a later backup = %+v with the faults %q (error: %v), want it intact", repaired, found.Faults, err)
		}
	})
}

// A node with a damaged manifest in its trash refuses to restore it. Another node restores it for both.
func TestDamagedManifestInTrashIsRestoredOnlyByAnIntactNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 2)
		img := harness.NewImage("team/app", "1", 1000)
		good, bad := c.Nodes[0], c.Nodes[1]
		c.Must(good.PushPatiently(img))
		c.Whole(img)

		_, err := client.DeleteImages.Do(t.Context(), bad.Control(),
			client.DeleteRequest{Repository: img.Repo, Digest: string(img.Digest)})
		c.Must(err)
		c.Eventually("the manifest is in the trash", func() bool {
			_, err := bad.State().StatManifest("team/app", img.Digest)
			return errors.Is(err, fsm.ErrManifestUnknown)
		})

		bad.DamageManifest(img)
		restore := func(x *harness.Node) error {
			request := client.SetTagsRequest{Repository: img.Repo, Digest: string(img.Digest), Tags: []string{img.Tag}}
			return client.SetTags.Run(t.Context(), x.Control(), request)
		}
		if err := restore(bad); err == nil || !strings.Contains(err.Error(), "through another node") {
			t.Fatalf("restoring through the node with the damaged copy = %v, want the advice to use another node", err)
		}

		c.Eventually("the other node restores the image", func() bool { return restore(good) == nil })
		c.Eventually("the damaged copy is replaced", func() bool {
			_, err := bad.State().Manifest("team/app", img.Digest)
			return err == nil
		})
		c.Must(bad.PullPatiently(img))
	})
}
