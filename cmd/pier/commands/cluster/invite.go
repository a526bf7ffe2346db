package cluster

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newInvite(s *cli.Session) *cobra.Command {
	add := newCreateInvite(s, "add")
	add.Example = "  pier cluster invite add --ttl 10m"

	cmd := newCreateInvite(s, "invite")
	cmd.AddCommand(add, newListInvites(s), newRevokeInvite(s))

	return cmd
}

func newCreateInvite(s *cli.Session, name string) *cobra.Command {
	var request client.InviteRequest

	cmd := &cobra.Command{
		Use:   name,
		Short: "Print a token that lets one new node join",
		Long: "On a new machine, pass the token to `pier init --invite`. On a node that is already running, pass it\n" +
			"to `pier cluster join`.\n\n" +
			"The invite is revoked if the account that created it is removed or changed, or loses the admin\n" +
			"permission.",
		Example: "  pier cluster invite --ttl 10m\n  pier cluster invite ls",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := s.CallAndPrint(client.CreateInvite, request, func(w io.Writer, invite client.Invite) {
				fmt.Fprintln(w, invite.Token)
			})
			return err
		},
	}
	cmd.Flags().StringVar(&request.TTL, "ttl", "", "lifetime of the token, such as 10m or 7d (default 1h)")

	return cmd
}

func newListInvites(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the invites that can still be used",
		Example: "  pier cluster invite ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListInvites, printInvites),
	}
}

func printInvites(w io.Writer, invites []client.OpenInvite) {
	cli.Header(w, "ID\tBY\tCREATED\tEXPIRES", "CREATED")
	for _, invite := range invites {
		cli.Row(w,
			invite.ID, invite.By, cli.FormatTime(invite.Created), cli.FormatTime(invite.Expires))
	}
}

func newRevokeInvite(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "rm ID",
		Aliases: []string{"revoke"},
		Short:   "Revoke an invite",
		Example: "  pier cluster invite rm 3f227cd1404b",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RevokeInvite, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "revoked the invite " + args[0]
		}),
	}
}
