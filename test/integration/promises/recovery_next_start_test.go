package promises

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cluster/raftlog"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// wantStartProblem checks that the doctor's only problem about the next start contains text. If text is empty, there
// must be no such problem.
func wantStartProblem(c *harness.Cluster, text string) {
	c.T.Helper()

	findings, err := client.Diagnose.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
	c.Must(err)
	findings = slices.DeleteFunc(findings, func(f client.Finding) bool {
		checks := []client.CheckName{client.ConfigurationCheck, client.SecretCheck, client.DataFilesCheck}
		return f.Level != client.LevelProblem || !slices.Contains(checks, f.Check)
	})

	if text == "" && len(findings) == 0 {
		return
	}
	if text == "" || len(findings) != 1 || findings[0].Critical || !strings.Contains(findings[0].Message, text) {
		c.T.Errorf("problems = %+v, want only %q, which isn't critical", findings, text)
	}
}

func TestDoctorNoticesMovedAndReplacedFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		blobDir := filepath.Join(t.TempDir(), "layers")
		c := harness.StartConfigured(t, 1, func(_ *harness.Node, cfg *config.Config) { cfg.BlobDir = blobDir })
		x := c.Nodes[0]
		in := func(name string) string { return filepath.Join(x.Dir, name) }
		c.Quiesce()

		databases := []string{x.StatePath(), in("raft.db"), in("raft.db" + raftlog.JournalSuffix)}
		for _, path := range append(databases, in("node.json"), x.SecretFile(), in("pier-data.mark"), blobDir, x.Dir) {
			c.Must(os.Rename(path, path+".moved"))
			wantStartProblem(c, filepath.Base(path))

			if slices.Contains(databases, path) {
				content, err := os.ReadFile(path + ".moved")
				c.Must(err)
				c.Must(os.WriteFile(path, content, 0o600))
				wantStartProblem(c, path+" was replaced")
			}

			c.Must(os.Rename(path+".moved", path))
			wantStartProblem(c, "")
		}
	})
}

func TestRemedyForDeletedDatabasesKeepsTheImages(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		bubble.Run(t, fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			c, img := harness.StartWithImage(t, nodes)
			x := c.Nodes[0]

			c.Must(os.Remove(x.StatePath()))
			c.Must(os.Remove(filepath.Join(x.Dir, "raft.db")))
			c.Within(3*time.Minute, "the status shows the problem", func() bool {
				time.Sleep(10 * time.Second)
				status, _ := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
				return slices.ContainsFunc(status.Findings, func(f client.Finding) bool { return f.Check == "data-files" })
			})

			target := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
			point, err := target.Run(t.Context(), x.Control(), noProgress)
			c.Must(err)

			x.Stop()
			if nodes == 1 {
				x.Wipe()
				c.Must(repair.Restore(x.Dir, "", func(state string, blobs backup.Paths) error {
					_, err := target.Restore(t.Context(), point, state, blobs, noProgress)
					return err
				}))
			}

			x.Start()
			c.WaitReady()
			c.Whole(img)
			wantStartProblem(c, "")
		})
	}
}

func TestDoctorTellsAChangedSecretFromARotation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		save := func(secrets ...[]byte) { c.Must(transport.SaveSecrets(x.SecretFile(), secrets)) }

		save(transport.NewSecret())
		wantStartProblem(c, "differs")

		// This is the remedy for a secret without a copy.
		_, err := client.RotateSecret.Do(t.Context(), x.Control(), client.RotateSecretRequest{Grace: "60s"})
		c.Must(err)
		wantStartProblem(c, "")
		waitRotation(c, "keep", 2)
		wantStartProblem(c, "")

		both := x.Cluster().Rotator().Secrets()
		for _, secret := range both {
			save(secret)
			wantStartProblem(c, "differs")
		}

		// A read-only file keeps the revoked secret.
		waitRotation(c, "done", 1)
		save(both...)
		wantStartProblem(c, "")
	})
}
