package node

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/testca"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// writeCert writes a server certificate and its key.
func (c *certNode) writeCert(dir, name string, life time.Duration) {
	c.Helper()
	pair := c.ca.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		NotBefore:   time.Now().Add(-90 * 24 * time.Hour), NotAfter: time.Now().Add(life),
	})
	c.write(filepath.Join(dir, "tls.crt"), pair.PEM()+c.ca.PEM())
	c.write(filepath.Join(dir, "tls.key"), pair.KeyPEM())
}

// The doctor finds each problem, names a remedy, and reports ok after the repair.
func TestDoctorFindsProblems(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	const month = 30 * 24 * time.Hour
	type change func(c *certNode, dir string)
	cert := func(host string, life time.Duration) change {
		return func(c *certNode, dir string) { c.writeCert(dir, host, life) }
	}
	write := func(file, text string) change {
		return func(c *certNode, dir string) { c.write(filepath.Join(dir, file), text) }
	}
	chmod := func(file string, mode os.FileMode) change {
		return func(c *certNode, dir string) { c.must(os.Chmod(filepath.Join(dir, file), mode)) }
	}
	goodCA := func(c *certNode, dir string) { c.write(filepath.Join(dir, "clients.crt"), c.ca.PEM()) }
	endingCA := func(c *certNode, dir string) {
		c.write(filepath.Join(dir, "clients.crt"), c.ca.PEM()+testca.NewCA("ending", time.Hour).PEM())
	}
	dropChain := func(c *certNode, dir string) {
		chain, err := os.ReadFile(filepath.Join(dir, "tls.crt"))
		c.must(err)
		c.write(filepath.Join(dir, "tls.crt"), strings.TrimSuffix(string(chain), c.ca.PEM()))
	}
	goodCert, secret := cert("registry.lan", month), "data/"+datadir.SecretFile

	for _, step := range []struct {
		check, level, says string
		harm, mend         change
	}{
		{"certificate", client.LevelProblem, "tls.crt", write("tls.crt", "broken"), goodCert},
		{"certificate", client.LevelProblem, "expired at", cert("registry.lan", -time.Hour), goodCert},
		{"certificate", client.LevelWarning, "expires at", cert("registry.lan", 48*time.Hour), goodCert},
		{"certificate", client.LevelWarning, "lacks its issuer", dropChain, goodCert},
		{"hostnames", client.LevelProblem, "registry.lan", cert("other.lan", month), goodCert},
		{"client-ca", client.LevelProblem, "previous CAs", write("clients.crt", ""), goodCA},
		{"client-ca", client.LevelWarning, "expires at", endingCA, goodCA},
		{"secret", client.LevelProblem, "mode 0604", chmod(secret, 0o604), chmod(secret, 0o600)},
		{"data-directory", client.LevelWarning, "mode 0755", chmod("data", 0o755), chmod("data", 0o700)},
		{"data-directory", client.LevelProblem, "mode 0777", chmod("data", 0o777), chmod("data", 0o700)},
	} {
		bubble.Run(t, step.check, func(t *testing.T) {
			c, dir := &certNode{T: t, ca: newTestCA(t)}, t.TempDir()
			in := func(file string) string { return filepath.Join(dir, file) }
			goodCert(c, dir)
			goodCA(c, dir)

			n := startNode(t, func(cfg *config.Config) {
				cfg.DataDir = in("data")
				cfg.Access = config.Access{TLSCert: in("tls.crt"), TLSKey: in("tls.key"), TLSClientCA: in("clients.crt"),
					Hostnames: []string{"registry.lan"}}
			})
			control := controlOf(n)

			// Add a user. Otherwise the doctor would also report that the registry is closed because it has no users.
			_, err := client.AddUser.Do(t.Context(), control, client.UserRequest{Name: "root", Password: "correct horse"})
			c.must(err)

			faults := func() []client.Finding {
				all, err := client.Diagnose.Do(t.Context(), control, client.None{})
				c.must(err)
				return slices.DeleteFunc(all, func(f client.Finding) bool { return f.Level == client.LevelOK })
			}

			step.harm(c, dir)
			wait.Until(t, time.Minute, "the doctor reports the fault, and no other", func() error {
				all := faults()
				if len(all) != 1 || string(all[0].Check) != step.check || all[0].Level != step.level ||
					!strings.Contains(all[0].Message, step.says) || all[0].Remedy == "" || all[0].Node != n.Name() {
					return fmt.Errorf("findings = %+v, want one %s with %q and a remedy", all, step.level, step.says)
				}
				return nil
			})

			step.mend(c, dir)
			c.eventually(func() bool { return len(faults()) == 0 })
		})
	}
}

// The doctor warns about a registry without authentication, until it has a user.
func TestDoctorWarnsOfOpenRegistry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(cfg *config.Config) {
			cfg.Listen, cfg.Access.TLS, cfg.Access.Open = "0.0.0.0:0", "auto", true
		})
		control := controlOf(n)

		exposure := func() client.Finding {
			t.Helper()
			all, err := client.Diagnose.Do(t.Context(), control, client.None{})
			if err != nil {
				t.Fatal(err)
			}

			for _, f := range all {
				if f.Check == "exposure" {
					return f
				}
			}
			return client.Finding{}
		}

		if f := exposure(); f.Level != client.LevelWarning || !strings.Contains(f.Message, "REGISTRY IS OPEN") ||
			f.Remedy == "" {
			t.Errorf("the finding for an open registry = %+v, want a warning with a remedy", f)
		}

		if _, err := client.AddUser.Do(t.Context(), control,
			client.UserRequest{Name: "root", Password: "correct horse"}); err != nil {
			t.Fatal(err)
		}
		if f := exposure(); f.Level != client.LevelOK {
			t.Errorf("the exposure finding after adding a user = %+v, want no warning", f)
		}
	})
}
