package auth

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

// newToken returns the `pier auth token` command.
func newToken() *cobra.Command {
	s := &cli.Session{}
	return s.Group("token", "Print a token for docker login, or manage personal tokens",
		"  pier auth token print\n  pier auth token add laptop",
		newPrintToken(s), newAddToken(s), newListTokens(s), newRevokeToken(s))
}

func newPrintToken(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "print",
		Short: "Print a token for docker login",
		Long: "Run `pier auth login` first, and then use the token as the password for docker login. The token expires\n" +
			"with your session, which lasts 12 hours if you logged in with an OpenID provider.\n\n" +
			"For a robot, this command prints the secret that you logged in with.\n\n" +
			"For a token that lasts longer and can be revoked individually, use `pier auth token add`.",
		Example: "  pier auth token print --server https://registry.lan:5000 | docker login -u jane.doe --password-stdin " +
			"registry.lan:5000",
		Args: cobra.NoArgs,
		RunE: s.Bind(printLoginToken),
	}
}

// tokenOutput is the JSON of `pier auth token print`.
type tokenOutput struct {
	Server  string    `json:"server"`
	User    string    `json:"user"`
	Token   string    `json:"token"`
	Expires time.Time `json:"expires,omitzero"`
}

// printLoginToken prints the token that `pier auth login` has saved. It doesn't contact the server.
func printLoginToken(s *cli.Session, _ []string) error {
	login, err := s.SavedLogin()
	if err != nil {
		return err
	}
	if login.Cert != "" {
		return fmt.Errorf("the login to %s uses a client certificate and has no token; "+
			"docker and podman read certificates from certs.d", s.Server)
	}

	user, expires := login.User()
	result := tokenOutput{Server: s.Server, User: user, Token: login.Token}

	if login.Robot == "" {
		if !time.Now().Before(expires) {
			return fmt.Errorf("the login to %s has expired; run `pier auth login` again", s.Server)
		}
		result.Expires = expires.UTC()
	}

	return s.Show(result, "%s", login.Token)
}

func newAddToken(s *cli.Session) *cobra.Command {
	var request client.TokenRequest

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a personal token and print it",
		Long: "Use the token in place of your password. It has your pull, push and delete permissions, and no\n" +
			"others. Save the token now, because it can't be shown again.",
		Example: "  pier auth token add laptop | docker login -u alice --password-stdin registry.lan:5000\n" +
			"  pier auth token add cluster --read-only --expires 365d",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			token, err := s.CallAndPrint(client.AddToken, request, func(w io.Writer, token client.PersonalToken) {
				fmt.Fprintln(w, token.Secret)
			})
			if err != nil {
				return err
			}

			s.NoteExpiry(token.Name, token.Expires)
			return nil
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&request.TTL, "expires", "", "lifetime, such as 12h or 365d (default 90d; 30d for OpenID users)")
	flags.BoolVar(&request.ReadOnly, "read-only", false, "allow the token only to pull")

	return cmd
}

func newListTokens(s *cli.Session) *cobra.Command {
	var all bool

	cmd := &cobra.Command{
		Use:     "ls",
		Short:   "List your personal tokens",
		Example: "  pier auth token ls\n  pier auth token ls --all",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			tokens, err := fetchTokens(s, all)
			if err != nil {
				return err
			}

			return s.Print(tokens, func(w io.Writer) { printTokens(w, tokens, all) })
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "list the tokens of all users; requires the admin permission")

	return cmd
}

func printTokens(w io.Writer, tokens []client.PersonalToken, all bool) {
	cli.Header(w, "USER\tNAME\tACCESS\tSTATE\tEXPIRES")

	for _, token := range tokens {
		access := "read-write"
		if token.ReadOnly {
			access = "read-only"
		}

		name := token.Name
		if all {
			name = token.User + "/" + name
		}
		cli.NamedRow(w, name, token.User, token.Name, access, cli.State(token.State), cli.FormatTime(token.Expires))
	}
}

// fetchTokens returns the personal tokens of the logged-in user, or those of all users. A caller on the node's local
// socket has no account, and therefore always gets the tokens of all users.
func fetchTokens(s *cli.Session, all bool) ([]client.PersonalToken, error) {
	if !all && s.Server != "" {
		account, err := s.Call(client.GetAccount, client.None{})
		return account.Tokens, err
	}

	access, err := s.Call(client.ListAccess, client.None{})
	if err != nil {
		return nil, err
	}
	if len(access.Namespaces) > 0 {
		return nil, user.ErrUsersHidden
	}

	tokens := []client.PersonalToken{}
	for _, principal := range access.Principals {
		tokens = append(tokens, principal.Tokens...)
	}

	return tokens, nil
}

func newRevokeToken(s *cli.Session) *cobra.Command {
	return s.AsksAbout(tokenRevocation, &cobra.Command{
		Use:     "rm [USER/]NAME",
		Aliases: []string{"revoke"},
		Short:   "Revoke a personal token",
		Long: `When the command returns, the revocation holds on every node, except those that it names.
It waits for up to 15 seconds if a node is cut off or can't apply changes.

The USER/NAME form revokes the token of any user, and requires the admin permission.`,
		Example: "  pier auth token rm laptop\n  pier auth token rm alice/laptop",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(revokeToken),
	})
}

func revokeToken(s *cli.Session, args []string) error {
	printOutcome := cli.PrintLine("revoked the token " + args[0])

	if user, name, ok := strings.Cut(args[0], "/"); ok {
		request := client.UserTokenRequest{User: user, Name: name}
		_, err := s.CallAndPrint(client.RevokeUserToken, request, printOutcome)
		return err
	}

	_, err := s.CallAndPrint(client.RevokeToken, client.NameRequest{Name: args[0]}, printOutcome)
	return err
}

func tokenRevocation(s *cli.Session, args []string) (cli.Effect, error) {
	user, name, hasUser := strings.Cut(args[0], "/")
	if !hasUser {
		user, name = "", args[0]
	}

	tokens, err := tokensOf(s, user)
	if err != nil {
		return cli.Effect{}, err
	}
	if !slices.ContainsFunc(tokens, func(t client.PersonalToken) bool { return t.Name == name }) {
		return cli.Effect{}, cli.NotListed(s.Cmd, "token", args[0])
	}

	return cli.Effect{
		Summary:  "the token " + args[0] + " would be revoked, and clients that use it would be locked out",
		Question: "Revoke it? This can't be undone.",
		Changes:  cli.Removes("token", args[0]),
	}, nil
}

// tokensOf returns the personal tokens of a user, or those of the caller if userName is empty.
func tokensOf(s *cli.Session, userName string) ([]client.PersonalToken, error) {
	if userName == "" {
		own, err := s.Call(client.GetAccount, client.None{})
		return own.Tokens, err
	}

	account, _, err := user.FindAccount(s, "user", userName)
	return account.Tokens, err
}
