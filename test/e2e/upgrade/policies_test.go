//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"pier/test/kit/process"
)

// A narrower policy replaces the immutable tags of a broader one on the nodes of both versions, until the upgrade is
// finalized. From then on, the two add up. Until then, `pier apply` changes one policy at a time, through any node.
func TestProtectionsAddUpFromTheFinalizationOn(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	nodes := previous.start(t, t.TempDir(), 3).Nodes
	upgraded, old := nodes[0], nodes[1]

	r := &rollout{t: t, nodes: nodes, robot: login{"ci", configure(t, upgraded, "http://127.0.0.1:1/hook")}}
	change(t, old, "", "access grant ci push stacked/**")
	change(t, old, "", "policy set stacked/** --immutable v*")
	change(t, old, "", "policy set stacked/app --immutable stable")

	pushes := func(n *process.Node) error {
		return repeat(t.Context(), func(ctx context.Context) error { return r.robot.pushNew(ctx, n, "stacked/app:v1") })
	}
	must(t, pushes(old))

	r.replace(upgraded, current)
	for _, n := range nodes {
		must(t, pushes(n))
	}

	const several = "policies: [{pattern: stacked/a, quota: 1GiB}, {pattern: stacked/b, quota: 1GiB}]"
	for i, n := range []*process.Node{upgraded, old} {
		wantApplied(t, current, n, several, "only once the upgrade is finalized")
		wantApplied(t, current, n, fmt.Sprintf("policies: [{pattern: stacked/%d, immutable: [x]}]", i),
			"immutable x, ends immutable v* from stacked/**")
	}

	r.replaceAll(current)
	must(t, pushes(old))
	if said := fmt.Sprint(upgraded.Pier(t.Context(), "doctor")); !strings.Contains(said, "stacked/app becomes stricter") {
		t.Errorf("pier doctor printed %q, want it to say that the policy of stacked/app becomes stricter", said)
	}

	change(t, upgraded, "", "cluster finalize")
	for _, n := range nodes {
		if err := r.robot.pushNew(t.Context(), n, "stacked/app:v1"); !strings.Contains(fmt.Sprint(err), "immutable") {
			t.Errorf("overwriting v1 through %s after the finalization = %v, want it to be immutable", n.Name, err)
		}
	}

	wantApplied(t, current, old, several, "+ policy stacked/b: quota 1.0 GiB")
	wantEqualStates(t, nodes)
}

// wantApplied applies a file through a node, and checks a part of the output, which may be a refusal.
func wantApplied(t *testing.T, p program, n *process.Node, file, want string) {
	t.Helper()

	command := exec.CommandContext(t.Context(), p.path, "apply", "-f", "-", "--data-dir", n.DataDir)
	command.Stdin = strings.NewReader(file)

	if said, _ := command.CombinedOutput(); !strings.Contains(string(said), want) {
		t.Errorf("applying %q through %s printed %q, want %q", file, n.Name, said, want)
	}
}
