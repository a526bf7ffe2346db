package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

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
			_, err := call(cmd, o, client.AddToken, r, func(w io.Writer, t client.PersonalToken) { fmt.Fprintln(w, t.Secret) })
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
		account, err := do(cmd, o, client.GetAccount, client.None{})
		return account.Tokens, err
	}
	access, err := do(cmd, o, client.ListAccess, client.None{})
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
				_, err = call(cmd, o, client.RevokeUserToken, client.UserTokenRequest{User: user, Name: name}, done)
			} else {
				_, err = call(cmd, o, client.RevokeToken, client.NameRequest{Name: args[0]}, done)
			}
			return err
		},
	}
}

// changeOwnPassword changes the password of the user that is logged in. That ends the login, so it logs in again.
func (o *controlOptions) changeOwnPassword(cmd *cobra.Command, p passwordFlags) error {
	login, err := o.login()
	if err != nil {
		return err
	}
	account, err := do(cmd, o, client.GetAccount, client.None{})
	if err != nil {
		return err
	}
	change, err := readPasswordChange(cmd, p)
	if err != nil {
		return err
	}
	if err := client.ChangePassword.Run(cmd.Context(), o.client(), change); err != nil {
		return err
	}
	next, err := o.client().LogIn(cmd.Context(), account.Name, change.New)
	if err == nil {
		next.CA = login.CA
		o.logins[o.server] = next
		err = o.logins.save()
	}
	if err != nil {
		return fmt.Errorf("the password was changed; run `pier login` again: %w", err)
	}
	return o.show(cmd, client.None{}, "changed your password; your other logins and your personal tokens have ended")
}

func readPasswordChange(cmd *cobra.Command, p passwordFlags) (change client.PasswordChange, err error) {
	if !p.fromStdin {
		if change.Current, err = askPassword(cmd, "Current password: "); err == nil {
			change.New, err = p.readNew(cmd)
		}
		return change, err
	}
	data, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), 64<<10))
	lines := strings.Split(strings.TrimRight(strings.ReplaceAll(string(data), "\r\n", "\n"), "\n"), "\n")
	if err != nil || len(lines) != 2 {
		return change, errors.Join(err, errors.New("want two lines of input: the current password, then the new one"))
	}
	return client.PasswordChange{Current: lines[0], New: lines[1]}, nil
}

// isOrdinaryUser reports whether name is the user that is logged in, and isn't an administrator.
func (o *controlOptions) isOrdinaryUser(cmd *cobra.Command, name string) bool {
	if o.server == "" {
		return false
	}
	account, err := do(cmd, o, client.GetAccount, client.None{})
	isAdmin := func(g client.Grant) bool { return g.Right == "admin" && g.Pattern == "**" }
	return err == nil && account.Name == name && !slices.ContainsFunc(account.Grants, isAdmin)
}
