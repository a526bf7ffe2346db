package promises

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// backUpForRestores takes a backup. The result destroys all nodes, and restores the first one without starting it.
func backUpForRestores(c *harness.Cluster) (restore func()) {
	target := openBackupTarget(c, filepath.Join(c.T.TempDir(), "saved"), backup.Options{})
	point, err := target.Run(c.T.Context(), c.Nodes[0].Control(), noProgress)
	c.Must(err)

	return func() {
		for _, x := range c.Nodes {
			x.Kill()
			x.Wipe()
		}

		c.Must(repair.Restore(c.Nodes[0].Dir, "", func(state string, blobs backup.Paths) error {
			_, err := target.Restore(c.T.Context(), point, state, blobs, noProgress)
			return err
		}))
	}
}

// readOnlySecrets returns the path of a secret file that not even root can replace.
func readOnlySecrets(c *harness.Cluster, secrets transport.Secrets) string {
	path := filepath.Join(c.T.TempDir(), "secret")
	c.Must(transport.SaveSecrets(path, secrets))

	file, err := os.Open(path)
	c.Must(err)
	c.T.Cleanup(func() { _ = file.Close() })

	c.Must(os.Remove(path))
	return fmt.Sprint("/proc/self/fd/", file.Fd())
}

func TestRestoreRevivesNoRevokedSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		configure := func(*config.Config) {}
		c := harness.StartConfigured(t, 2, func(_ *harness.Node, cfg *config.Config) { configure(cfg) })
		first := c.Nodes[0]

		beforeRotation := backUpForRestores(c)
		c.Eventually("the rotation begins", func() bool {
			_, err := client.RotateSecret.Do(t.Context(), first.Control(), client.RotateSecretRequest{Grace: "1h"})
			return err == nil
		})
		waitRotation(c, "keep", 2)
		duringGrace := backUpForRestores(c)
		saved := first.Cluster().Rotator().Secrets()

		startWith := func(secrets transport.Secrets, wantsOld bool) {
			t.Helper()
			configure = func(cfg *config.Config) { cfg.ClusterSecretFile = readOnlySecrets(c, secrets) }

			for _, x := range c.Nodes {
				x.Start()
				if x != first {
					c.WaitReady()
					c.Eventually("the new node serves clients", func() bool {
						_, _, err := x.Want(200, "GET", "/readyz", nil)
						return err == nil
					})
				}

				if _, hasOld := x.Cluster().Rotator().Secrets().Find(transport.Fingerprint(saved[1])); hasOld != wantsOld {
					t.Errorf("%s accepts the old secret: %v, want %v", x.Name, hasOld, wantsOld)
				}
			}
		}

		for _, restore := range []func(){beforeRotation, duringGrace} {
			restore()
			startWith(saved, true)
			waitRotation(c, "keep", 2)
		}

		duringGrace()
		time.Sleep(2 * time.Hour)
		startWith(saved, false)
		waitRotation(c, "done", 1)

		afterRevocation := backUpForRestores(c)
		afterRevocation()
		startWith(append(transport.Secrets{transport.NewSecret()}, saved...), false)
		waitRotation(c, "keep", 2)

		afterRevocation()
		initial := filepath.Join(t.TempDir(), "initial")
		configure = func(cfg *config.Config) {
			cfg.ClusterSecretFile = ""
			cfg.InitialSecretFile = initial
		}
		c.Must(transport.SaveSecrets(initial, saved[1:]))
		wantErrorWith(t, "start with only the revoked secret", first.TryStart(), "has revoked the cluster secret")

		c.Must(transport.SaveSecrets(initial, saved))
		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
		}
		waitRotation(c, "done", 1)
	})
}

func TestStandaloneNodeRefusesTheSecretFileFromBeforeARotation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		old := x.Cluster().Rotator().Secrets()

		_, err := client.RotateSecret.Do(t.Context(), x.Control(), client.RotateSecretRequest{Grace: "1h"})
		c.Must(err)
		waitRotation(c, "keep", 2)
		restore := backUpForRestores(c)

		x.Stop()
		c.Must(transport.SaveSecrets(x.SecretFile(), old))
		wantErrorWith(t, "restart with the replaced secret", x.TryStart(), "has replaced the cluster secret")

		restore()
		wantErrorWith(t, "restore with the replaced secret", x.TryStart(), "has replaced the cluster secret")

		// After following the error's advice, the old secret expires when it was due to.
		c.Must(transport.SaveSecrets(x.SecretFile(), transport.Secrets{transport.NewSecret(), old[0]}))
		time.Sleep(58 * time.Minute)
		x.Start()
		c.WaitReady()
		waitRotation(c, "keep", 2)
		waitRotation(c, "done", 1)
	})
}
