//go:build e2e

package clients

import (
	"strings"
	"testing"
	"time"

	"pier/test/kit/cosign"
	"pier/test/kit/wait"
)

// If Pier refuses an image, clients fall back to its upstream, unless `pier setup --no-fallback` has configured them.
func TestSetupBlocksUpstreamFallback(t *testing.T) {
	if !inLAN(t) {
		return
	}

	t.Setenv("HOME", t.TempDir())
	background(t, "/", "containerd", "containerd")
	startNodes(t)
	hub := startHub(t)
	hub.push(t, "allowed", 1<<10)
	hub.push(t, "unsigned", 1<<10)

	must := must(t)
	prefix := strings.ReplaceAll(hubAddress, ":", "-")
	writeFile(t, "/run/release.pub", cosign.NewKey().Public())
	must(attempt(home("node1"), nil, rootPassword+"\n", "pier", "user", "add", "root", "--password-stdin"))
	must(runOn("node1", "pier", "access", "grant", "anonymous", "pull", prefix+"/**"))
	must(runOn("node1", "pier", "upstream", "add", "http://"+hubAddress, "--timeout", "30s"))
	must(runOn("node1", "pier", "policy", "signer", "add", "release", "--key", "/run/release.pub"))
	must(runOn("node1", "pier", "policy", "set", prefix+"/library/unsigned", "--signers", "release", "--yes"))

	wait.Until(t, time.Minute, "containerd answers", func() error {
		_, err := attempt("/", nil, "", "ctr", "version")
		return err
	})

	wantPull := func(repo string, succeeds bool) {
		t.Helper()

		image := hubAddress + "/library/" + repo + ":1"
		for program, args := range map[string][]string{
			"ctr":    {"content", "fetch", "--plain-http", "--hosts-dir=/etc/containerd/certs.d", image},
			"skopeo": {"--insecure-policy", "copy", "--src-tls-verify=false", "docker://" + image, "dir:" + t.TempDir()},
		} {
			if _, err := attempt("/", nil, "", program, args...); (err == nil) != succeeds {
				t.Errorf("pull with %s of %s: error = %v, want success = %t", program, image, err, succeeds)
			}
		}
	}

	must(attempt("/", nil, "yes\n", "pier", "setup", names()[0], "--mirror", hubAddress))
	wantPull("unsigned", true)

	must(attempt("/", nil, "", "pier", "setup", names()[0], "--mirror", hubAddress, "--no-fallback"))
	wantPull("unsigned", false)
	wantPull("allowed", true)
}
