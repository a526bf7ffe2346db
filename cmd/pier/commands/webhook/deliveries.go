package webhook

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newDeliveries(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "deliveries NAME",
		Short: "List the recent deliveries of a webhook",
		Long: "The list has the last 50 attempts since the webhook was added or replayed, newest first. A node\n" +
			"remembers the attempts that it made as the leader until it restarts or leaves the cluster.",
		Example: "  pier webhook deliveries argo",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(listDeliveries),
	}
}

func listDeliveries(s *cli.Session, args []string) error {
	list, err := s.CallAndPrint(client.ListDeliveries, client.WebhookName{Name: args[0]}, printDeliveries)
	if err != nil {
		return err
	}

	if list.MissingNodes > 0 {
		s.Warn(cli.Counted(list.MissingNodes, "node") + " didn't answer, so deliveries may be missing")
	}
	fmt.Fprintf(s.Cmd.ErrOrStderr(), "deliveries before %s may be missing\n", cli.FormatTime(list.Since))
	return nil
}

func printDeliveries(w io.Writer, list client.WebhookDeliveries) {
	cli.Header(w, "TIME\tEVENT\tTYPE\tSUBJECT\tTOOK\tRESULT", "TYPE", "EVENT", "TOOK")
	for _, d := range list.Deliveries {
		result := cmp.Or(d.Failure, fmt.Sprintf("delivered (%d)", d.Status))
		cli.Row(w,
			cli.FormatTime(d.Time), d.Sequence, d.Type, d.Subject, fmt.Sprint(d.Milliseconds, " ms"), cli.State(result))
	}
}
