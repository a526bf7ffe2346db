package scanners

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/commands/image"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// waitWatcher is a standard error stream that calls onWait when the command says that it is waiting.
type waitWatcher struct {
	text   string
	onWait func()
}

func (w *waitWatcher) Write(p []byte) (int, error) {
	w.text += string(p)
	if strings.Contains(string(p), "waiting for a scan") {
		w.onWait()
	}
	return len(p), nil
}

func TestTagCommandsWaitOnlyForAScan(t *testing.T) {
	c := harness.StartWith(t, 1, harness.Options{Loopback: true})
	node, api := c.Nodes[0], c.Nodes[0].Control()

	old, current := harness.NewImage("app", "v1", 10), harness.NewImage("app", "v1", 10)
	other := harness.NewImage("app", "other", 10)
	for _, img := range []harness.Image{old, current, other} {
		c.Must(node.Push(img))
	}

	c.Must(client.AddUser.Run(t.Context(), api, client.UserRequest{Name: "root", Password: "correct horse"}))
	gate := client.Policy{Pattern: "app", ScannedTags: []string{"v*"}, FailOn: "critical"}
	c.Must(client.SetPolicy.Run(t.Context(), api, gate))

	addRobot := func(right string) string {
		request := client.RobotRequest{Name: right, Grants: []client.Grant{{Right: right, Pattern: "**"}}}
		robot, err := client.AddRobot.Do(t.Context(), api, request)
		c.Must(err)
		return robot.Secret
	}
	scanner := node.As(ociclient.Basic("scan", addRobot("scan")))
	t.Setenv("PIER_SERVER", node.URL())
	t.Setenv("PIER_TOKEN", addRobot("push"))

	want := func(line string, succeeds bool, text string, onWait func()) {
		t.Helper()

		out := &waitWatcher{onWait: onWait}
		cmd := image.New()
		cmd.SilenceUsage = true
		cmd.SetArgs(strings.Fields(line)[1:])
		cmd.SetOut(out)
		cmd.SetErr(out)

		err := cmd.ExecuteContext(t.Context())
		if (err == nil) != succeeds || !strings.Contains(out.text, text) {
			t.Fatalf("pier %s returns %v and prints %q, want success = %t and %q", line, err, out.text, succeeds, text)
		}
	}
	never := func() { t.Fatal("the command began to wait for a scan, want it to end at once") }

	want("image tag app:other v2", false, "scan", never)
	want("image tag app:other v2 --timeout 1s", false, "needs --wait", never)
	want("image tag app:other v2 --wait --timeout 10ms", false, "gave up", func() {})

	// Run these cases only in the full test tier, because each command sleeps for five real seconds before it retries.
	if tier.IsFull() {
		// The rollback must fail if the tag is moved to a hotfix while the command waits for a scan.
		want("image rollback app:v1 --wait", false, "has moved", func() {
			c.Must(scanner.Push(harness.NewReport(other)))
			move := client.SetTagsRequest{Repository: "app", Digest: other.Digest.String(), Tags: []string{"v1"}, Replace: true}
			c.Must(client.SetTags.Run(t.Context(), api, move))
		})

		want("image rollback app:v1 --wait", true, current.Digest.Encoded()[:12]+" again", func() {
			c.Must(scanner.Push(harness.NewReport(current)))
		})
	}

	const report = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":"CVE-1","severity":"Critical"}}]}`
	c.Must(scanner.Push(harness.NewAttachment(other, "application/vnd.grype.report+json", []byte(report))))
	want("image tag app:other v2 --wait", false, "CVE-1", never)
}
