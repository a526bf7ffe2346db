// Package audit implements `pier audit`, which shows the audit log and the events.
package audit

import (
	"time"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the noun for the audit log and the events.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "audit",
		Short:   "See who did what, or follow pushes and other events",
		Example: "  pier audit ls --since 1h --user alice\n  pier audit events --follow",
	}

	list := newList()
	list.PreRunE = refuseShowAsJSON

	return cli.Group(cmd, list, newEvents())
}

// refuseShowAsJSON keeps `pier audit show -o json` from printing many objects, where every other noun prints one.
func refuseShowAsJSON(list *cobra.Command, _ []string) error {
	out := cli.Output{Cmd: list, Format: list.Flag("output").Value.String()}
	if out.Format == "json" && out.IsListCalledAsShow() {
		return cli.UsageError("show -o json prints one entry, but the audit log has many; use `pier audit ls -o json`")
	}
	return nil
}

const (
	// defaultAuditLines is the default of --limit.
	defaultAuditLines = 100
	// followPause is how long `pier audit ls --follow` waits before it polls for new lines.
	followPause = time.Second
	// followLimit is the maximum number of lines that one poll fetches from each node.
	followLimit = 10_000
)
