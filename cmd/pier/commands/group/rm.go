package group

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "rm GROUP ACCOUNT…",
		Short: "Remove members from a group",
		Long: "The accounts stay in their other groups, and are logged out of the web UI and the command line. If one\n" +
			"account can't be removed, none is. A group disappears with its last member and its last grant.",
		Example: "  pier group rm dev bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: s.RunAction(client.RemoveMembers, func(args []string) (client.MembersRequest, string) {
			request := client.MembersRequest{Group: groupName(args[0]), Members: args[1:]}
			return request, fmt.Sprintf("removed %s from %s", cli.NamesOrNone(request.Members), request.Group)
		}),
	}
}
