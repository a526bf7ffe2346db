package registries

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/export"
	"pier/images/transfer"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// People rescue their images from the last node, so an image that this node can't vouch for must not cost the others.
func TestExportWithoutAQuorumKeepsWhatItCanRead(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	// The command opens real sockets.
	c := harness.StartWith(t, 3, harness.Options{Loopback: true, EndsBroken: true})
	x := c.Nodes[0]
	c.Must(x.Push(harness.NewImage("team/app", "1", 1000)))

	wantPartialExport(t, x, cli.ExitFailure)

	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	wantPartialExport(t, x, cli.ExitNoQuorum)
}

// wantPartialExport runs `pier export` for team/app:1 and for an absent image, and checks that it writes a bundle.
func wantPartialExport(t *testing.T, x *harness.Node, wantExit int) {
	t.Helper()

	file := filepath.Join(t.TempDir(), "rescued.tar")
	absent := "team/app@" + digest.FromString("absent").String()

	var stdout bytes.Buffer
	cmd := export.New()
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	cmd.SetOut(&stdout)
	cmd.SetErr(t.Output())
	cmd.SetArgs([]string{file, "team/app:1", absent, "--data-dir", x.Dir, "-o", "json"})
	exit, _ := cli.ExitStatus(t.Context(), cmd.ExecuteContext(t.Context()))

	var result transfer.Exported
	err := json.Unmarshal(stdout.Bytes(), &result)
	if err != nil || exit != wantExit || result.Added != 1 || result.Failed != 1 {
		t.Errorf("the export exited with %d and printed %s, want %d, a tag and a failure", exit, &stdout, wantExit)
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the export wrote no bundle: %v", err)
	}
}
