//go:build e2e

package upgrade

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// The first upgraded node gets its lease from a leader of the previous version, long before any finalization.
func TestLeasesWorkFromTheFirstUpgradedNode(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	nodes := previous.start(t, t.TempDir(), 3).Nodes
	upgraded, leader, follower := nodes[0], nodes[1], nodes[2]

	robot := login{"ci", configure(t, upgraded, "http://127.0.0.1:1/hook")}
	r := &rollout{t: t, nodes: nodes, robot: robot}
	r.replace(upgraded, current)
	r.makeLeader(leader)

	const readTag = "GET /v2/" + repository + "/tags/list"
	robot.wantStatus(t, upgraded, http.StatusOK, readTag)

	must(t, follower.Signal(syscall.SIGSTOP))
	revoke := exec.CommandContext(t.Context(), current.path, "user", "disable", "alice", "--data-dir", upgraded.DataDir)
	said, err := revoke.CombinedOutput()
	must(t, errors.Join(err, follower.Signal(syscall.SIGCONT)))

	want := follower.Name + " until it has caught up, because it runs an earlier version"
	if !strings.Contains(string(said), want) {
		t.Errorf("a revocation while an old node hangs printed %q, want a warning with %q", said, want)
	}

	must(t, errors.Join(leader.Kill(), follower.Kill()))
	awaitRefusal(t, upgraded)

	change(t, upgraded, "", "cluster serve-stale")
	robot.wantStatus(t, upgraded, http.StatusOK, readTag)
}

// awaitRefusal waits until a node refuses even the requests that need only a lease.
func awaitRefusal(t *testing.T, n *process.Node) {
	t.Helper()

	wait.Until(t, waitTimeout, n.Name+" refuses its clients", func() error {
		response, err := http.Get(n.URL + "/v2/")
		if err != nil {
			return err
		}
		must(t, response.Body.Close())

		if response.StatusCode != http.StatusServiceUnavailable {
			return fmt.Errorf("GET /v2/ = %s, want status 503", response.Status)
		}
		return nil
	})
}
