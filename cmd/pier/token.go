package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newToken() *cobra.Command {
	o := &controlOptions{}
	cmd := &cobra.Command{
		Use: "token", Short: "Print a token for docker login, or manage personal tokens", Args: cobra.NoArgs,
		Long: "Run `pier login` first. Then use the token as the password for docker login. The token expires with\n" +
			"your login; at an OpenID provider, that is after 12 hours.\n\n" +
			"For a robot, this command prints the secret that you logged in with.\n\n" +
			"For a token that lasts longer and can be revoked alone, use `pier token add`.",
		Example: "  pier token --server https://registry.lan:5000 | docker login -u jane.doe --password-stdin " +
			"registry.lan:5000",
		RunE: func(cmd *cobra.Command, _ []string) error {
			login, err := o.login()
			if err != nil {
				return err
			}
			if login.Cert != "" {
				return fmt.Errorf("the login to %s uses a client certificate and has no token; "+
					"docker and podman read certificates from certs.d", o.server)
			}
			user, end := login.User()
			answer := map[string]any{"server": o.server, "user": user, "token": login.Token}
			if login.Robot == "" {
				if !time.Now().Before(end) {
					return fmt.Errorf("the login to %s has expired; run `pier login` again", o.server)
				}
				answer["expires"] = end.UTC()
			}
			return o.show(cmd, answer, "%s", login.Token)
		},
	}
	cmd.AddCommand(newAddToken(o), newListTokens(o), newRevokeToken(o))
	o.addFlags(cmd)
	return cmd
}

func newAddToken(o *controlOptions) *cobra.Command {
	r := client.TokenRequest{}
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Make a personal token and print it", Args: cobra.ExactArgs(1),
		Long: "Use the token in place of your password. It pulls, pushes and deletes as far as you may, and can\n" +
			"do nothing else. It can't be shown again.",
		Example: "  pier token add laptop | docker login -u alice --password-stdin registry.lan:5000\n" +
			"  pier token add cluster --read-only --expires 365d",
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			_, err := callAndPrint(cmd, o, client.AddToken, r, func(w io.Writer, t client.PersonalToken) { fmt.Fprintln(w, t.Secret) })
			return err
		},
	}
	cmd.Flags().StringVar(&r.TTL, "expires", "", "lifetime, such as 12h or 365d (default 90d; 30d for OpenID users)")
	cmd.Flags().BoolVar(&r.ReadOnly, "read-only", false, "let the token only pull")
	return cmd
}

func newListTokens(o *controlOptions) *cobra.Command {
	all := false
	cmd := &cobra.Command{
		Use: "ls", Short: "List your personal tokens", Args: cobra.NoArgs, Example: "  pier token ls\n  pier token ls --all",
		RunE: func(cmd *cobra.Command, _ []string) error {
			tokens, err := o.tokens(cmd, all)
			if err != nil {
				return err
			}
			return o.print(cmd, tokens, func(w io.Writer) {
				fmt.Fprintln(w, "USER\tNAME\tACCESS\tSTATE\tEXPIRES")
				for _, t := range tokens {
					access := map[bool]string{true: "read-only", false: "read-write"}[t.ReadOnly]
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", t.User, t.Name, access, t.State, localTime(t.Expires))
				}
			})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "list the tokens of all users; needs admin")
	return cmd
}

// tokens returns the personal tokens of the user that is logged in, or of all users. The operator always gets all.
func (o *controlOptions) tokens(cmd *cobra.Command, all bool) ([]client.PersonalToken, error) {
	if !all && o.server != "" {
		account, err := callAPI(cmd, o, client.GetAccount, client.None{})
		return account.Tokens, err
	}
	access, err := callAPI(cmd, o, client.ListAccess, client.None{})
	tokens := []client.PersonalToken{}
	for _, p := range access.Principals {
		tokens = append(tokens, p.Tokens...)
	}
	return tokens, err
}

func newRevokeToken(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "rm [USER/]NAME", Aliases: []string{"revoke"}, Short: "Revoke a personal token, on every node at once",
		Long: "With USER, this needs admin.", Args: cobra.ExactArgs(1),
		Example: "  pier token rm laptop\n  pier token rm alice/laptop",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			done := printLine("revoked the token " + args[0])
			if user, name, ok := strings.Cut(args[0], "/"); ok {
				_, err = callAndPrint(cmd, o, client.RevokeUserToken, client.UserTokenRequest{User: user, Name: name}, done)
			} else {
				_, err = callAndPrint(cmd, o, client.RevokeToken, client.NameRequest{Name: args[0]}, done)
			}
			return err
		},
	}
}
