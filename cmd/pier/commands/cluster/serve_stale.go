package cluster

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newServeStale(s *cli.Session) *cobra.Command {
	var request client.ServeStaleRequest

	cmd := &cobra.Command{
		Use:   "serve-stale",
		Short: "Let this node serve pulls until it reaches a quorum again",
		Long: "A node without a quorum refuses its clients, because it can't tell whether the other nodes are down or\n" +
			"have gone on without it. Run this command on that node if you know that they are down, or if outdated\n" +
			"images are better than none. The node then serves the tags and permissions that it last knew.\n\n" +
			"The effect ends when the node reaches a quorum or restarts. The setting serve-stale has the same effect\n" +
			"permanently.",
		Example: "  pier cluster serve-stale\n  pier cluster serve-stale --end",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := s.CallAndPrint(client.ServeStale, request, func(w io.Writer, result client.StaleServing) {
				fmt.Fprintln(w, describeStaleServing(request, result))
			})
			return err
		},
	}
	cmd.Flags().BoolVar(&request.End, "end", false, "refuse clients again while there is no quorum")

	return cmd
}

func describeStaleServing(request client.ServeStaleRequest, result client.StaleServing) string {
	switch {
	case request.End && result.ServesStale:
		return "this node still serves pulls without a quorum, because it has the setting serve-stale"
	case request.End:
		return "this node refuses clients while it has no quorum"
	case result.ServesStale:
		return "this node serves pulls without a quorum; its tags and permissions may be outdated until the quorum returns"
	default:
		return "this node reaches a quorum, so its answers are current; nothing was changed"
	}
}
