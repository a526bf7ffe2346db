package doctor

import (
	"path/filepath"
	"testing"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
)

func TestDoctorWarnsOfOutdatedInitialSecretFile(t *testing.T) {
	d := &Doctor{Config: config.Default()}
	d.Config.DataDir = t.TempDir()
	d.Config.InitialSecretFile = filepath.Join(t.TempDir(), "secret")

	old, current := transport.NewSecret(), transport.NewSecret()
	for _, step := range []struct {
		name, file string
		secrets    transport.Secrets
		warns      bool
	}{
		{"without the initial file", d.Config.SecretFile(), transport.Secrets{old}, false},
		{"with equal files", d.Config.InitialSecretFile, transport.Secrets{old}, false},
		{"after a rotation", d.Config.SecretFile(), transport.Secrets{current, old}, true},
		{"after the update", d.Config.InitialSecretFile, transport.Secrets{current, old}, false},
		{"after the grace period", d.Config.SecretFile(), transport.Secrets{current}, false},
	} {
		if err := transport.SaveSecrets(step.file, step.secrets); err != nil {
			t.Fatal(err)
		}

		finding := d.checkSecret()
		if warns := finding.Level != client.LevelOK; warns != step.warns {
			t.Errorf("%s: finding = %+v, want a warning: %t", step.name, finding, step.warns)
		}
	}
}
