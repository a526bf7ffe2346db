package promises

import (
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

const removeUntagged = "`pier storage gc --now --untagged`"

func diskFinding(t *testing.T, x *harness.Node) client.Finding {
	t.Helper()

	findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
	i := slices.IndexFunc(findings, func(f client.Finding) bool { return f.Check == "disk" })
	if err != nil || i < 0 {
		t.Fatalf("the doctor returned %v and %v, want a finding about the disk", findings, err)
	}
	return findings[i]
}

func TestAdviceFreesADiskThatUntaggedImagesFill(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const mega = 1 << 20

		c := harness.StartConfigured(t, 1, func(x *harness.Node, _ *config.Config) { x.Disk.Resize(40 * mega) })
		x := c.Nodes[0]

		current := harness.NewImage("team/app", "latest", 1000)
		c.Must(x.Push(harness.NewImage("team/app", "latest", 8*mega)))
		c.Must(x.Push(current))
		if finding := diskFinding(t, x); finding.Level != client.LevelOK {
			t.Errorf("the finding for an empty disk = %+v, want no warning", finding)
		}

		x.Disk.Fill(14 * mega) // An upload needs 8 MiB beyond the reserve, which is 10 MiB on this disk.
		const remedy = "untagged images hold 8.0 MiB: remove them with " + removeUntagged
		if f := diskFinding(t, x); f.Level != client.LevelProblem || !strings.Contains(f.Remedy, remedy) {
			t.Errorf("the finding for a full disk = %+v, want a problem with the remedy %q", f, remedy)
		}

		collected, err := client.Collect.Do(t.Context(), x.Control(), client.CollectRequest{})
		if err != nil || collected.Freed != 0 || collected.Untagged < 8*mega {
			t.Errorf("a plain collection returned %+v and %v, want it to spare and report 8 MiB", collected, err)
		}

		next := harness.NewImage("team/app", "next", 1000)
		if err := x.Push(next); err == nil || !strings.Contains(err.Error(), "`pier doctor`") {
			t.Errorf("push to a full disk = %v, want an error that leads to the doctor's advice", err)
		}

		c.Must(client.Collect.Run(t.Context(), x.Control(), client.CollectRequest{Untagged: true}))
		c.Must(x.PushPatiently(next))
		c.Must(x.Pull(current))
	})
}
