//go:build e2e

package clients

import (
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// BuildKit pulls no attestation, but containerd 2 fails without it.
func TestClientsShareCachedImagesDuringAnOutage(t *testing.T) {
	if !inLAN(t) {
		return
	}

	t.Setenv("HOME", t.TempDir())
	startNodes(t)
	hub := startHub(t)

	must := must(t)
	node := names()[0]
	prefix := strings.ReplaceAll(hubAddress, ":", "-")
	must(attempt(home("node1"), nil, rootPassword+"\n", "pier", "user", "add", "root", "--password-stdin"))
	must(runOn("node1", "pier", "access", "grant", "anonymous", "pull", prefix+"/**"))
	must(runOn("node1", "pier", "upstream", "add", "http://"+hubAddress, "--timeout", "30s"))
	must(attempt("/", nil, "yes\n", "pier", "setup", node, "--mirror", hubAddress))

	builder := newBuildKit(t, newKit(t))
	containerd := newContainerd2(t, newKit(t)).(*ctr)
	must(builder.push(behindHub, "by-buildkit"))
	must(builder.pull(node, prefix+"/by-buildkit"))

	// The platform and its attestation each have a configuration and one layer.
	wait.Until(t, time.Minute, "the attestation is cached", func() error { return hub.checkDownloaded(4) })
	must(builder.push(behindHub, "by-containerd"))
	must(containerd.images("pull", node, hubAddress+"/by-containerd:1"))

	hub.stop()
	must(containerd.images("pull", node, hubAddress+"/by-buildkit:1"))
	must(builder.pull(node, prefix+"/by-containerd"))
}
