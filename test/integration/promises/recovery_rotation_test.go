package promises

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// startRotated starts two nodes that have replaced the cluster's secret and still accept the old one, and kills them.
// Each node has a secret file of its own.
func startRotated(t *testing.T) (c *harness.Cluster, secretFile func(x *harness.Node) string) {
	t.Helper()

	secretFile = func(x *harness.Node) string { return filepath.Join(x.Dir, "cluster.secret") }
	c = harness.StartConfigured(t, 2, func(x *harness.Node, cfg *config.Config) {
		if _, err := os.Stat(x.Dir); err != nil {
			secret, err := os.ReadFile(x.SecretFile())
			if err = errors.Join(err, os.Mkdir(x.Dir, 0o700), os.WriteFile(secretFile(x), secret, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		cfg.ClusterSecretFile = ""
	})

	c.Eventually("the rotation begins", func() bool {
		_, err := client.RotateSecret.Do(t.Context(), c.Nodes[0].Control(), client.RotateSecretRequest{Grace: "24h"})
		return err == nil
	})
	waitRotation(c, "keep", 2)

	for _, x := range c.Nodes {
		x.Kill()
	}
	return c, secretFile
}

// waitRotation waits until all members have finished a step of the rotation and accept as many secrets as given.
func waitRotation(c *harness.Cluster, step string, secrets int) {
	c.T.Helper()
	c.Within(6*time.Minute, "the rotation is at the step "+step, func() bool {
		s, err := client.GetSecretStatus.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
		return err == nil && s.Step == step && !slices.ContainsFunc(s.Nodes, func(n client.SecretNode) bool {
			return !n.Done || len(n.Secrets) != secrets
		})
	})
}

// A recovered cluster finishes the rotation of its secret, so that a leaked secret isn't accepted for ever.
func TestRecoveredClusterFinishesSecretRotation(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, _ := startRotated(t)
		recoverNode(c, c.Nodes[0])
		c.Must(repair.Rejoin(c.Nodes[1].Dir))
		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
		}
		waitRotation(c, "keep", 2)
		_, err := client.DropSecret.Do(t.Context(), c.Nodes[1].Control(), client.None{})
		c.Must(err)
		waitRotation(c, "done", 1)
	})
}

// All nodes have lost the secrets that the state names. The recovered node makes a new one, and others join with it.
func TestRecoveredNodeReplacesALostClusterSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, secretFile := startRotated(t)
		first, second := c.Nodes[0], c.Nodes[1]
		c.Must(errors.Join(os.Remove(secretFile(first)), os.Remove(secretFile(second))))
		recoverNode(c, first)
		first.Start()
		c.WaitReady()
		c.Must(repair.Rejoin(second.Dir))
		secret, err := os.ReadFile(secretFile(first))
		c.Must(err)
		c.Must(os.WriteFile(secretFile(second), secret, 0o600))
		second.Start()
		c.WaitReady()
		waitRotation(c, "done", 1)
	})
}

// The secret was replaced after the copies of the data directories were made, but the secret files are current. The
// recovered cluster uses the new secret, and the old ones can be dropped.
func TestRecoveryFromOldDisksKeepsTheNewerSecret(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, secretFile := startRotated(t)
		first, second := c.Nodes[0], c.Nodes[1]

		old, err := transport.LoadSecrets(secretFile(first))
		c.Must(err)
		now := append(transport.Secrets{transport.NewSecret()}, old...)
		for _, x := range c.Nodes {
			c.Must(transport.SaveSecrets(secretFile(x), now))
		}

		recoverNode(c, first)
		c.Must(repair.Rejoin(second.Dir))
		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
		}

		waitRotation(c, "keep", 3)
		_, err = client.DropSecret.Do(t.Context(), first.Control(), client.None{})
		c.Must(err)
		waitRotation(c, "done", 1)

		now, err = transport.LoadSecrets(secretFile(second))
		if err != nil || now.Fingerprints()[0] == old.Fingerprints()[0] {
			t.Errorf("after the rotation, the secret file is unreadable or has the old secret, want the new one; error: %v", err)
		}
	})
}
