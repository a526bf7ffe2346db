package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/test/kit/diff"
)

// loadSecrets copies initial-secret-file only if its data directory has no secret, so that a rotation lasts.
func TestInitialSecretFileDoesNotOverwriteRotatedSecret(t *testing.T) {
	cfg := config.Default()
	cfg.DataDir, cfg.InitialSecretFile = t.TempDir(), filepath.Join(t.TempDir(), "secret")
	if _, err := loadSecrets(cfg, false); err == nil || !strings.Contains(err.Error(), "initial-secret-file") {
		t.Errorf("loadSecrets with a missing file = %v, want an error that names initial-secret-file", err)
	}

	// Save new secrets to the initial file, as before the first start, and then to the node's own file, as a rotation
	// does. loadSecrets must return the latest ones each time.
	for _, path := range []string{cfg.InitialSecretFile, cfg.SecretFile()} {
		want := transport.Secrets{transport.NewSecret(), transport.NewSecret()}
		if err := transport.SaveSecrets(path, want); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(cfg.InitialSecretFile, 0o444); err != nil {
			t.Fatal(err)
		}

		got, err := loadSecrets(cfg, true)
		if d := diff.Of(want, got); err != nil || d != "" {
			t.Errorf("the node's secrets (error: %v) differ from those in %s %s", err, path, d)
		}
		if info, err := os.Stat(cfg.SecretFile()); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("Stat of the copied secret file = %v, %v, want the mode 0600", info, err)
		}
	}

	cfg.ClusterSecretFile = "other"
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "use either initial-secret-file") {
		t.Errorf("Validate with both secret file settings = %v, want advice to use only one", err)
	}
}

// A node that isn't a member yet adopts a changed initial-secret-file, so that a wrong secret can be corrected. Once it
// is a member, it keeps its own secret, which a rotation may have renewed.
func TestChangedInitialSecretIsAdoptedOnlyBeforeJoining(t *testing.T) {
	cfg := config.Default()
	cfg.DataDir = t.TempDir()
	initial := filepath.Join(t.TempDir(), "secret")

	corrected := transport.Secrets{transport.NewSecret()}
	wrong := transport.Secrets{transport.NewSecret()}
	if err := transport.SaveSecrets(cfg.SecretFile(), wrong); err != nil {
		t.Fatal(err)
	}

	for start, secrets := range []transport.Secrets{corrected, wrong} {
		if err := transport.SaveSecrets(initial, secrets); err != nil {
			t.Fatal(err)
		}

		synctest.Test(t, func(t *testing.T) {
			startNode(t, func(c *config.Config) {
				c.DataDir = cfg.DataDir
				c.InitialSecretFile = initial
			})
		})

		got, err := transport.LoadSecrets(cfg.SecretFile())
		if d := diff.Of(corrected, got); err != nil || d != "" {
			t.Errorf("after start %d, the node's secret (error: %v) differs from the corrected one %s", start+1, err, d)
		}
	}
}
