package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newInvite(o *controlOptions) *cobra.Command {
	ttl := ""
	cmd := &cobra.Command{
		Use: "invite", Short: "Print a token that lets one new node join", Args: cobra.NoArgs,
		Long:    "The invite ends early if its maker is removed or changed, or loses the right admin.",
		Example: "  pier cluster invite --ttl 10m\n  pier cluster invite ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := callAndPrint(cmd, o, client.CreateInvite, client.InviteRequest{TTL: ttl},
				func(w io.Writer, i client.Invite) { fmt.Fprintln(w, i.Token) })
			return err
		},
	}
	cmd.Flags().StringVar(&ttl, "ttl", "", "lifetime of the token, such as 10m or 7d (default 1h)")
	cmd.AddCommand(
		&cobra.Command{
			Use: "ls", Short: "List the invites that can still be used", Args: cobra.NoArgs,
			Example: "  pier cluster invite ls",
			RunE: runQuery(o, client.ListInvites, func(w io.Writer, invites []client.OpenInvite) {
				fmt.Fprintln(w, "ID\tBY\tCREATED\tEXPIRES")
				for _, i := range invites {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", i.ID, i.By, localTime(i.Created), localTime(i.Expires))
				}
			}),
		},
		&cobra.Command{
			Use: "rm ID", Aliases: []string{"revoke"}, Short: "Revoke an invite", Args: cobra.ExactArgs(1),
			Example: "  pier cluster invite rm 3f227cd1404b",
			RunE: runAction(o, client.RevokeInvite, func(args []string) (client.NameRequest, string) {
				return client.NameRequest{Name: args[0]}, "revoked the invite " + args[0]
			}),
		})
	return cmd
}
