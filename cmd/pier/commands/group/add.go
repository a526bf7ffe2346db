package group

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newAdd(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "add GROUP ACCOUNT…",
		Short: "Add members to a group, and create the group if necessary",
		Long: "The accounts stay in their other groups. If one account can't be added, none is. New members are\n" +
			"logged out of the web UI and the command line.",
		Example: "  pier group add dev alice bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: s.RunAction(client.AddMembers, func(args []string) (client.MembersRequest, string) {
			request := client.MembersRequest{Group: groupName(args[0]), Members: args[1:]}
			return request, fmt.Sprintf("added %s to %s", cli.NamesOrNone(request.Members), request.Group)
		}),
	}
}
