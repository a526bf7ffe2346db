package api

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"pier/api/certs"
	"pier/api/ui/html"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// useOwnCA makes a node describe itself as it would with --tls auto at the given URL.
func useOwnCA(f *apitest.Fixture, n *apitest.Node, url string) {
	set, err := certs.Open(certs.Config{
		Mode:      certs.ModeAuto,
		Seeds:     [][]byte{make([]byte, 32)},
		Hostnames: func() []string { return []string{"registry.lan", "fd00::1"} },
		Now:       time.Now,
		Logger:    n.Config.Logger,
	})
	f.Must(set, err)

	n.Config.Certs = set
	n.Config.Access.PublicURL = url
	n.Renew()
}

func TestConnectOffersTheCurrentCAWithoutLoginOrQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		n := f.Nodes[0]
		useOwnCA(f, n, "https://registry.lan")
		f.See(n, "/-/login", 200, "", `href="/-/connect"`)
		n.Log.SetAlone(true)
		n.Log.ServeStale()

		for range 2 {
			ca, err := n.Config.Certs.CA()
			f.Must(ca, err)

			for _, tab := range (html.Connect{}).Tabs() {
				f.See(n, "/-/connect?client="+tab.ID, 200, "", ca.Fingerprint(), "https://registry.lan/-/connect/ca.pem")
			}
			if got := f.Do("GET", "/-/connect/ca.pem", nil).Content; !bytes.Equal(got, ca.PEM()) {
				t.Errorf("the download is %q, want the current CA", got)
			}

			f.Must(nil, n.Config.Certs.SetSeeds([][]byte{apitest.RandomBytes(32), make([]byte, 32)}))
		}
	})
}

// Docker Desktop finds a registry's CA in a folder that is named after the registry, without the colon on Windows.
func TestConnectTrustsTheCAOnlyForTheRegistry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		useOwnCA(f, n, "https://registry.lan:5000")

		f.See(n, "/-/connect?client=macos", 200, "", "~/.docker/certs.d/registry.lan:5000/ca.crt")
		f.See(n, "/-/connect?client=windows", 200, "", `\.docker\certs.d\registry.lan5000`)
		f.See(n, "/-/connect?client=buildx", 200, "", "BUILDKIT_NO_CLIENT_TOKEN=true docker buildx", "!SSL_CERT_FILE")
	})
}

func TestConnectOmitsACAThatClientsDontSee(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		for _, tab := range (html.Connect{}).Tabs() {
			f.See(n, "/-/connect?client="+tab.ID, 200, "", "Allow plain HTTP", "!ca.crt")
		}

		wantNoCA := func() {
			const proxy = "X-Forwarded-Proto: https"
			f.Seen(f.Do("GET", "/-/connect", nil, proxy), 200, "docker push", "!ca.crt", "!plain HTTP")
			f.Seen(f.Do("GET", "/-/connect/ca.pem", nil, proxy), 404)
		}
		wantNoCA()
		useOwnCA(f, n, "https://registry.lan")
		wantNoCA()

		// With ACME or certificate files, the cluster still has a CA.
		n.Config.Certs = &certs.Set{}
		f.Must(nil, n.Config.Certs.SetSeeds([][]byte{make([]byte, 32)}))
		n.Renew()
		f.See(n, "/-/connect", 200, "", "!ca.crt", "!plain HTTP")
	})
}

func TestConnectWritesHostsSafely(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, apitest.TrustProxies)
		n := f.Nodes[0]
		for _, host := range []string{"a;id", "$(id)", "a'b", "-a", "a b"} {
			f.Seen(f.Do("GET", "/-/connect", nil, "X-Forwarded-Host: "+host), 400, "!docker push")
		}

		const warning = "cover this address"
		for host, texts := range map[string][]string{
			"registry.lan":   {"certs.d/registry.lan/ca.crt", "pier setup registry.lan:443", "!" + warning},
			"[fd00::1]:5000": {"docker push &#39;[fd00::1]:5000/hello:test&#39;", "!" + warning},
			"registry":       {"docker push registry:443/hello:test", warning},
		} {
			useOwnCA(f, n, "https://"+host)
			f.See(n, "/-/connect", 200, "", texts...)
		}
	})
}

func TestConnectSuggestsAnAllowedPush(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "pull:**")
		f.User("bob", "push:team/app")
		f.User("carol", "pull:**")

		n := f.Nodes[0]
		for name, repo := range map[string]string{
			"root": "hello", "alice": "team/hello", "bob": "team/app", "carol": "REPOSITORY",
		} {
			f.See(n, "/-/connect", 200, logIn(f, n, name), "docker push "+n.Address()+"/"+repo+":test")
		}
		f.See(n, "/", 200, logIn(f, n, "carol"), "No repositories")
	})
}

func TestRepeatedStepDoesNotConfigureBuildKitTwice(t *testing.T) {
	file := filepath.Join(t.TempDir(), "buildkitd.toml")
	step := html.Connect{Host: "a.lan:5000"}.Unless(file) + `echo '[registry."a.lan:5000"]' | tee -a ` + file

	output, err := exec.CommandContext(t.Context(), "sh", "-c", step+"\n"+step).CombinedOutput()
	if err != nil || bytes.Count(output, []byte("[registry.")) != 1 {
		t.Errorf("running the step twice appended %q (error: %v), want one table", output, err)
	}
}

func TestNewPasswordComesWithTheFingerprint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		n := f.Nodes[0]
		useOwnCA(f, n, "https://registry.lan")

		ca, err := n.Config.Certs.CA()
		f.Must(ca, err)

		f.Seen(submit(f, n, "/-/access/user", logIn(f, n, "root"), "name=bob", rootPassword), 200, ca.Fingerprint())
	})
}

func TestUnknownPageKeepsTheVisitorLoggedIn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.See(n, "/-/settings", 404, root, "No such page", "Log out")
	})
}
