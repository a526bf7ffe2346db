package webhook

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the webhooks and their delivery status",
		Example: "  pier webhook ls\n  pier webhook ls -o json",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListWebhooks, printWebhooks),
	}
}

func printWebhooks(w io.Writer, all []client.Webhook) {
	cli.Header(w, "NAME\tHOST\tFORMAT\tWAITING\tSTATE", "HOST", "FORMAT")
	for _, h := range all {
		cli.Row(w, h.Name, h.Host, h.Format, h.Waiting, cli.State(webhookState(h)))
	}
}

func webhookState(w client.Webhook) string {
	state := "nothing sent yet"
	switch {
	case w.Paused:
		state = "paused"
	case w.Failure != "":
		retryIn := max(time.Until(w.NextTry), 0).Round(time.Second)
		state = fmt.Sprintf("failing since %s: %s; next try in %s", cli.FormatTime(w.FailsSince), w.Failure, retryIn)
	case w.Delivered > 0:
		state = fmt.Sprintf("delivered event %d, %s", w.Delivered, cli.Ago(w.DeliveredAt))
	}

	if w.Skipped > 0 {
		state += fmt.Sprintf("; %d skipped (%s)", w.Skipped, w.Rejection)
	}
	if w.Lost > 0 {
		state += fmt.Sprintf("; %d lost", w.Lost)
	}

	return state
}
