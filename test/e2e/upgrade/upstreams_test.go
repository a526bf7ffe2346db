//go:build e2e

package upgrade

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/test/kit/harness"
	"pier/test/kit/process"
	"pier/test/kit/upstream"
	"pier/test/kit/wait"
)

// An upstream without an allow list serves its account's private images on the nodes of both versions, until the
// upgrade is finalized. From then on, it serves only public ones, and checks their tags at each pull.
func TestCacheServesOnlyPublicImagesFromTheFinalizationOn(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	nodes := previous.start(t, t.TempDir(), 3).Nodes
	upgraded, old := nodes[0], nodes[1]

	hub, accounts := &upstream.Registry{}, &upstream.Accounts{}
	accounts.Hide("secret")
	hub.Fail(accounts.Guard)
	server := httptest.NewServer(hub)
	t.Cleanup(server.Close)

	publish := func(repo string) string {
		img := harness.NewImage(repo, "1", 100)
		hub.Put(repo, img.Tag, img.Manifest, img.Blobs)
		return string(img.Manifest)
	}
	open, secret := publish("open"), publish("secret")

	r := &rollout{t: t, nodes: nodes, robot: login{"ci", configure(t, upgraded, "http://127.0.0.1:1/hook")}}
	password := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(password, []byte(upstream.Password), 0o600))
	change(t, old, "", "upstream add hub.example --as hub --user acme --password-file "+password+" --url "+server.URL)
	change(t, old, "", "access grant ci pull hub/**")

	wantPulled := func(repo, want string) {
		t.Helper()
		for _, n := range nodes {
			if got := r.robot.readManifest(t, n, "hub/"+repo); !strings.Contains(got, want) {
				t.Errorf("pulling %s through %s = %s, want %s", repo, n.Name, got, want)
			}
		}
	}
	wantPulled("open", open)
	wantPulled("secret", secret)

	r.replace(upgraded, current)
	wantPulled("secret", secret)
	wantSaid(t, upgraded, "to everyone: hub/secret", "doctor")
	wantSaid(t, upgraded, "once the upgrade is finalized", "upstream", "set", "hub.example", "--also-public")
	wantPulled("open", open)
	wantEqualStates(t, nodes)

	r.replaceAll(current)
	wantSaid(t, old, "hub/secret could no longer be pulled", "cluster", "finalize", "--dry-run")
	change(t, old, "", "cluster finalize --yes")

	wantPulled("secret", "--also-public")
	wantPulled("open", open)
	open = publish("open")
	wantPulled("open", open)

	change(t, old, "", "upstream set hub.example --allow secret --also-public")
	wantPulled("secret", secret)

	hub.Fail(upstream.Status(http.StatusBadGateway))
	wantPulled("open", `"layers"`)
	wantEqualStates(t, nodes)
}

// wantSaid runs a command on a node, and checks a part of the output, which may be a refusal.
func wantSaid(t *testing.T, n *process.Node, want string, args ...string) {
	t.Helper()

	if said := fmt.Sprint(n.Pier(t.Context(), args...)); !strings.Contains(said, want) {
		t.Errorf("pier %s printed %q, want %q", strings.Join(args, " "), said, want)
	}
}

// readManifest returns the response for the tag 1 of a repository. It retries while the node is unavailable.
func (l login) readManifest(t *testing.T, n *process.Node, repo string) string {
	t.Helper()

	var body []byte
	wait.Until(t, waitTimeout, "a response for "+repo, func() error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.URL+"/v2/"+repo+"/manifests/1", nil)
		must(t, err)
		request.SetBasicAuth(l.user, l.secret)

		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()

		if response.StatusCode == http.StatusServiceUnavailable {
			return errors.New(response.Status)
		}

		body, err = io.ReadAll(response.Body)
		return err
	})
	return string(body)
}
