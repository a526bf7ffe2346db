package node

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"pier/cluster/transport"
	"pier/cmd/pier/config"
)

// loadSecrets copies initial-secret-file only if its data directory has no secret, so that a rotation lasts.
func TestInitialSecretFile(t *testing.T) {
	cfg := config.Default()
	cfg.DataDir, cfg.InitialSecretFile = t.TempDir(), filepath.Join(t.TempDir(), "secret")
	if _, err := loadSecrets(cfg, false); err == nil || !strings.Contains(err.Error(), "initial-secret-file") {
		t.Errorf("without the file: %v", err)
	}

	for _, path := range []string{cfg.InitialSecretFile, cfg.SecretFile()} { // the first start, and after a rotation
		want := transport.Secrets{transport.NewSecret(), transport.NewSecret()}
		if err := transport.SaveSecrets(path, want); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(cfg.InitialSecretFile, 0o444); err != nil {
			t.Fatal(err)
		}

		if got, err := loadSecrets(cfg, true); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("the node doesn't use the secrets of %s: %v", path, err)
		}
		if info, err := os.Stat(cfg.SecretFile()); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the copy is %v: %v", info, err)
		}
	}

	cfg.ClusterSecretFile = "other"
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "use either initial-secret-file") {
		t.Errorf("with cluster-secret-file: %v", err)
	}
}

// A node that couldn't join with a wrong secret takes the corrected one. A member keeps its own, which may be newer.
func TestCorrectedInitialSecret(t *testing.T) {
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
			run(t, func(c *config.Config) {
				c.DataDir = cfg.DataDir
				c.InitialSecretFile = initial
			})
		})

		if got, err := transport.LoadSecrets(cfg.SecretFile()); err != nil || !reflect.DeepEqual(got, corrected) {
			t.Errorf("after start %d, the node doesn't have the corrected secret (%v)", start+1, err)
		}
	}
}
