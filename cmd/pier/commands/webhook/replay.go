package webhook

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newReplay(s *cli.Session) *cobra.Command {
	var request client.ReplayRequest

	cmd := &cobra.Command{
		Use:     "replay NAME",
		Short:   "Send past events again",
		Long:    "Replayed events keep their original IDs. The counts of skipped and lost events are reset.",
		Example: "  pier webhook replay chat --since 2h\n  pier webhook replay argo --after 1042",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			_, err := s.CallAndPrint(client.ReplayWebhook, request, printReplay)
			return err
		},
	}

	cmd.Flags().StringVar(&request.Since, "since", "", "replay the events starting this far in the past, such as 2h or 3d")
	cmd.Flags().StringVar(&request.After, "after", "", "replay the events after the one with this number or ID")
	cmd.MarkFlagsOneRequired("since", "after")
	cmd.MarkFlagsMutuallyExclusive("since", "after")

	return cmd
}

func printReplay(w io.Writer, h client.Webhook) {
	fmt.Fprintf(w, "%s has %s to send\n", h.Name, cli.Counted(h.Waiting, "event"))
	if h.Paused {
		fmt.Fprintf(w, "the webhook is paused; `pier webhook resume %s` sends the events\n", h.Name)
	}
}
