package node

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"pier/cluster/transport"
	"pier/cmd/pier/config"
)

// A node copies initial-secret-file only if its data directory has no secret, so that a rotation lasts.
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
