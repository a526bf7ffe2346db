package node

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/access/auth"
	"pier/api/certs"
	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/doctor"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// The exposure depends on the address, TLS, and whether the registry has users.
func TestExposureDependsOnAddressTLSAndUsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		inner := startNode(t, func(*config.Config) {})

		node := func(listen, tls string, edit func(*config.Config)) config.Config {
			cfg := inner.cfg
			cfg.Listen, cfg.Access.TLS = listen, tls
			if edit != nil {
				edit(&cfg)
			}
			return cfg
		}

		promised := func(c *config.Config) { c.Access.AdminUser = "root" }
		opened := func(c *config.Config) { c.Access.Open = true }
		insecure := func(c *config.Config) { c.Access.InsecureHTTP = true }
		proxied := func(c *config.Config) { c.Access.TrustedProxies = []string{"172.17.0.1/32"} }
		const here, anywhere = "127.0.0.1:0", "0.0.0.0:0"
		const open, readable = "THE REGISTRY IS OPEN", "PASSWORDS ARE SENT UNENCRYPTED"
		const local = "only clients on this machine can log in"

		type expected struct {
			cfg     config.Config
			exposed string
		}
		check := func(when string, all ...expected) {
			t.Helper()
			for i, x := range all {
				said, remedy := doctor.Exposure(x.cfg, inner.parts.state.State)
				if (said == "") != (x.exposed == "") || (remedy == "") != (said == "") ||
					!strings.HasPrefix(said, x.exposed) {
					t.Errorf("%s, case %d: Exposure = %q (remedy: %s), want %q", when, i, said, remedy, x.exposed)
				}
			}
		}

		check("new", expected{node(here, "", nil), ""}, expected{node(anywhere, "", opened), open},
			expected{node(anywhere, "auto", opened), open}, expected{node(anywhere, "auto", nil), "the registry is new"},
			expected{node(here, "", proxied), "the registry is new"},
			expected{node(here, "", func(c *config.Config) { proxied(c); opened(c) }), open},
			expected{node(anywhere, "", promised), local}, expected{node(anywhere, "auto", promised), ""},
			expected{node(here, "", promised), ""})

		put := func(cmd fsm.Command) {
			t.Helper()
			if _, err := inner.parts.proposer.Propose(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}

		put(fsm.PutPrincipal{Principal: fsm.Principal{Name: "root"}})
		check("with users", expected{node(here, "", nil), ""}, expected{node(anywhere, "", nil), local},
			expected{node(anywhere, "", insecure), readable}, expected{node(anywhere, "", proxied), ""},
			expected{node(anywhere, "auto", nil), ""})

		put(fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
		check("opened by an administrator", expected{node(anywhere, "", promised), open},
			expected{node(anywhere, "auto", promised), open})
	})
}

// A node refuses to start with missing or invalid certificate files, and the error says which.
func TestUnusableCertificateFilesPreventTheStart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		none, text := filepath.Join(dir, "none"), filepath.Join(dir, "text")
		if err := os.WriteFile(text, []byte("no PEM"), 0o600); err != nil {
			t.Fatal(err)
		}

		acme := config.Access{TLS: certs.ModeACME, Hostnames: []string{"registry.example"}, ACMEDirectory: config.LetsEncrypt}
		missing, bad := acme, acme
		missing.ACMECAFile, bad.ACMECAFile = none, text

		for want, access := range map[string]config.Access{
			"tls-client-ca": {TLS: "auto", TLSClientCA: none}, none: {TLSCert: none, TLSKey: none},
			"acme-ca-file: open": missing, "no PEM block": bad,
		} {
			cfg := config.Default()
			cfg.DataDir, cfg.Access = filepath.Join(t.TempDir(), "data"), access
			cfg.Listen, cfg.ClusterListen = "127.0.0.1:0", "127.0.0.1:0"

			n, err := New(t.Context(), cfg, Options{Network: faultnet.New().Of("node")})
			if err == nil {
				n.Close()
			}
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("New = %v, want an error with %q", err, want)
			}
		}
	})
}

// loadSecrets keeps an existing file, and creates a missing one.
func TestLoadSecretsCreatesMissingFileAndKeepsExistingOne(t *testing.T) {
	cfg := config.Default()
	cfg.DataDir = t.TempDir()
	made, err := loadSecrets(cfg, false)
	if err != nil || len(made) != 1 {
		t.Fatalf("the first loadSecrets = %d secrets, %v, want one", len(made), err)
	}

	if again, err := loadSecrets(cfg, false); err != nil || !bytes.Equal(again[0], made[0]) {
		t.Errorf("the second loadSecrets didn't return the same secret (error: %v)", err)
	}

	path := filepath.Join(cfg.DataDir, datadir.SecretFile)
	if left, err := os.ReadDir(cfg.DataDir); err != nil || len(left) != 1 {
		t.Errorf("the data directory contains %v, %v, want only the secret file", left, err)
	}

	var said bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&said, nil))
	if warnReadable(cfg, logger); said.Len() != 0 {
		t.Errorf("a protected secret file caused the warning %s, want none", said.String())
	}

	if err := os.Chmod(path, 0o604); err != nil {
		t.Fatal(err)
	}
	if warnReadable(cfg, logger); !strings.Contains(said.String(), "SECRET IS NOT PROTECTED") {
		t.Errorf("the log for a world-readable secret file = %s, want a warning", said.String())
	}

	if err := os.WriteFile(path, []byte("cut o"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := loadSecrets(cfg, false); err == nil {
		t.Error("loadSecrets succeeded with a corrupt secret file, want an error")
	}

	cfg.ClusterSecretFile = filepath.Join(cfg.DataDir, "none", "secret")
	if _, err := loadSecrets(cfg, false); err == nil || !strings.Contains(err.Error(), "is missing") {
		t.Errorf("loadSecrets with a missing folder = %v, want an error that the file is missing", err)
	}
}

// The first user becomes the administrator, so that user can't come from an import. The response warns if the node has
// no TLS.
func TestFirstUserCannotBeImported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(c *config.Config) { c.Listen = "0.0.0.0:0" })
		control := controlOf(n)

		hash, err := auth.Hasher{}.Hash("imported password")
		if err != nil {
			t.Fatal(err)
		}
		imported := client.UserRequest{Name: "intern", Hash: string(hash)}
		if _, err := client.AddUser.Do(t.Context(), control, imported); err == nil ||
			!strings.Contains(err.Error(), "administrator first") {
			t.Errorf("importing a user into a new registry = %v, want advice to add an administrator first", err)
		}

		added, err := client.AddUser.Do(t.Context(), control, client.UserRequest{Name: "root", Password: "correct horse"})
		if err != nil || !strings.Contains(added.Warning, "only clients on this machine can log in") {
			t.Errorf("adding the first user = %+v, %v, want a warning that only local clients can log in", added, err)
		}

		err = client.DisableAccess.Run(t.Context(), control, client.None{})
		if _, importErr := client.AddUser.Do(t.Context(), control, imported); err != nil || importErr != nil {
			t.Errorf("disabling access control = %v, and importing a user = %v, want both to succeed", err, importErr)
		}
	})
}
