package promises

import (
	"os"
	"path/filepath"
	"testing"

	"pier/api/backup"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// backUpToDir makes a backup of the cluster in a directory.
func backUpToDir(c *harness.Cluster, path string) (saved *backup.Target, p backup.Point) {
	c.T.Helper()
	saved = openBackupTarget(c, path, backup.Options{})
	p, err := saved.Run(c.T.Context(), c.Nodes[0].Control(), noProgress)
	c.Must(err)
	return saved, p
}

// startWithSource starts a cluster whose nodes fetch blobs from a backup.
func startWithSource(t *testing.T, n *faultnet.Net, target, identity string) *harness.Cluster {
	t.Helper()
	return harness.StartWith(t, 3, harness.Options{Net: n, Configure: func(_ *harness.Node, cfg *config.Config) {
		cfg.BlobSource, cfg.BlobSourceKey = target, identity
	}})
}

// All replicas of an image's layers are lost. Each node fetches them from the backup, and serves the image again.
func TestLostLayersAreFetchedFromTheBlobSource(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		n := faultnet.New()
		startS3(t, n)
		recipient, identity := newAgeKey(t)
		const target = "s3://backups/pier"
		c := startWithSource(t, n, target, identity)

		img := harness.NewImage("team/app", "1", 1000, 300_000)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		_, err := openBackupTarget(c, target, backup.Options{EncryptTo: []string{recipient}}).Run(t.Context(),
			c.Nodes[0].Control(), noProgress)
		c.Must(err)

		for _, x := range c.Nodes {
			for d := range img.Blobs {
				c.Must(os.Remove(x.BlobPath(d)))
			}
		}

		for _, x := range c.Nodes {
			c.Must(x.Pull(img))
		}
		c.Whole(img)
	})
}

// A cluster is restored without layers. Images can be pulled at once, and the layers arrive without a pull.
func TestClusterRestoredWithoutLayersFetchesThemFromBackup(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "saved")
		c := startWithSource(t, faultnet.New(), path, "")
		pulled, idle := harness.NewImage("team/app", "1", 300_000), harness.NewImage("other", "1", 1000, 2000)
		c.Must(c.Nodes[0].Push(pulled))
		c.Must(c.Nodes[0].Push(idle))
		saved, p := backUpToDir(c, path)

		for _, x := range c.Nodes {
			x.Kill()
			x.Wipe()
		}

		c.Must(repair.Restore(c.Nodes[0].Dir, "", func(state string, _ backup.Paths) error {
			_, err := saved.Restore(t.Context(), p, state, nil, noProgress)
			return err
		}))

		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
			c.Must(x.PullPatiently(pulled))
		}

		c.Eventually("every node has all layers", func() bool {
			for _, x := range c.Nodes {
				for d := range idle.Blobs {
					if !x.Holds(d) {
						return false
					}
				}
			}
			return true
		})
	})
}
