package setup

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"pier/test/kit/saved"
)

// setUpMirror configures the machine below root to pull from hub.example.org:5000 through one node.
func setUpMirror(t *testing.T, root string, noFallback bool) error {
	t.Helper()

	machine, err := openClientFiles(root, false, io.Discard)
	if err != nil {
		t.Fatal(err)
	}

	plan, err := planMirrors(machine, mirrorConfig{
		registries: []string{"hub.example.org:5000"},
		nodes:      []endpoint{{address: "a.lan:5000"}},
		noFallback: noFallback,
	})
	if err != nil {
		return err
	}
	return plan.install(0)
}

func TestSetupKeepsExistingSettings(t *testing.T) {
	const (
		conf   = "/etc/containers/registries.conf"
		ours   = registriesConfPath
		table  = "[[registry]]\nprefix = 'hub.example.org:5000'\n"
		hosts  = containerdHostsDir + "/hub.example.org:5000/hosts.toml"
		server = "server = 'https://corp.lan'"
	)

	// In each case, file already exists with the given content. Setup must report problem, and must not add the mirror to
	// the file named in skipped.
	for name, c := range map[string]struct{ file, content, problem, skipped string }{
		"blocked":       {conf, table + "blocked = true", "is blocked", ours},
		"drop-in":       {conf + ".d/10.conf", table + "blocked = true", "is blocked", ours},
		"wildcard":      {conf, "[[registry]]\nprefix = '*.example.org'\nblocked = true", "is blocked", ours},
		"version 1":     {conf, "[registries.block]\nregistries = ['hub.example.org']", "is blocked", ours},
		"rewrite":       {conf, table + "location = 'corp.lan/hub'", "is redirected", ours},
		"digests only":  {conf, table + "mirror-by-digest-only = true", "mirror settings", ours},
		"digest mirror": {conf, table + "[[registry.mirror]]\npull-from-mirror = 'digest-only'", "mirror settings", ours},
		"damaged":       {conf, "[[registry", "correct the file", ours},
		"own hosts":     {hosts, server, "someone else", hosts},
		"default hosts": {containerdHostsDir + "/_default/hosts.toml", server, "already applies", hosts},
		"escaped port":  {containerdHostsDir + "/hub.example.org_5000_/hosts.toml", server, "already applies", hosts},
		"Docker's":      {dockerHostsDir + "/hub.example.org:5000/hosts.toml", server, "already applies", hosts},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			if err := writePublic(filepath.Join(root, c.file), []byte(c.content)); err != nil {
				t.Fatal(err)
			}

			for _, noFallback := range []bool{false, true} {
				if err := setUpMirror(t, root, noFallback); err == nil || !strings.Contains(err.Error(), c.problem) {
					t.Errorf("setup = %v, want an error with %q", err, c.problem)
				}
				if data, _ := os.ReadFile(filepath.Join(root, c.skipped)); strings.Contains(string(data), "a.lan") {
					t.Errorf("%s must not mention the node a.lan, but contains:\n%s", c.skipped, data)
				}
			}
		})
	}
}

func TestSetupReportsTablesThatBypassPier(t *testing.T) {
	for file, location := range map[string]string{
		"registries.conf":           "hub.example.org:5000/team",
		"registries.conf.d/90.conf": "hub.example.org:5000",
	} {
		root := t.TempDir()
		table := "[[registry]]\nlocation = '" + location + "'"
		if err := writePublic(filepath.Join(root, "etc/containers", file), []byte(table)); err != nil {
			t.Fatal(err)
		}

		if err := setUpMirror(t, root, true); err == nil || !strings.Contains(err.Error(), file+" instead") {
			t.Errorf("setup with a conflicting table in %s = %v, want an error that names the file", file, err)
		}
	}
}

func TestHostsFilesSuitAllVersionsAndKeepPushesFromPier(t *testing.T) {
	const pushesToHub = "[host.\"https://registry-1.docker.io\"]\n  capabilities = [\"push\"]\nca = [\"/ca.crt\"]\n"

	for _, c := range []struct {
		dir, registry                string
		noFallback, asksForReferrers bool
	}{
		{dir: dockerHostsDir, registry: "docker.io", asksForReferrers: true},
		{dir: dockerHostsDir, registry: "docker.io", noFallback: true},
		{dir: dockerHostsDir, registry: "localhost:5000"},
		{dir: containerdHostsDir, registry: "docker.io"},
	} {
		config := mirrorConfig{nodes: []endpoint{{address: "a.lan:5000"}}, noFallback: c.noFallback}
		file := string(config.hostsTOML(c.dir, c.registry, []string{"/ca.crt"}))
		if strings.Contains(file, "referrers") {
			t.Errorf("%+v: older clients would ignore this file:\n%s", c, file)
		}

		earlier, node, _ := strings.Cut(file, `[host."https://a.lan:5000"]`)
		hasAllCapabilities := !strings.Contains(node, "capabilities")
		if hasAllCapabilities != c.asksForReferrers || hasAllCapabilities != strings.Contains(earlier, pushesToHub) {
			t.Errorf("%+v: this file sends pushes or lookups of referrers to the wrong host:\n%s", c, file)
		}
	}
}

// A machine's registries.conf restricts the same registries however it was saved.
func FuzzRegistriesConf(f *testing.F) {
	f.Add("[[registry]]\nlocation = \"a.lan/\"\nblocked = true\n[registries.insecure]\nregistries = ['b.lan']")

	f.Fuzz(func(t *testing.T, text string) {
		forms := saved.Forms(text)
		want, err := parseRegistriesConf(forms[0].Data)

		// A string of several lines keeps its line endings.
		hasLongString := strings.Contains(text, `"""`) || strings.Contains(text, "'''")
		if err != nil || hasLongString || !utf8.ValidString(text) || strings.ContainsAny(text, "\r\ufeff") {
			return
		}

		for _, form := range forms {
			got, err := parseRegistriesConf(form.Data)
			isSame := func(a, b registryTable) bool { return a.Prefix == b.Prefix && a.setting() == b.setting() }
			if err != nil || !slices.EqualFunc(got, want, isSame) {
				t.Errorf("%q in the form %s = %v, %v, want %v", text, form.Name, got, err, want)
			}
		}
	})
}
