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
		Example: "  pier cluster invite --ttl 10m",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := call(cmd, o, client.CreateInvite, client.InviteRequest{TTL: ttl},
				func(w io.Writer, i client.Invite) { fmt.Fprintln(w, i.Token) })
			return err
		},
	}
	cmd.Flags().StringVar(&ttl, "ttl", "", "lifetime of the token, such as 10m or 7d (default 1h)")
	return cmd
}
