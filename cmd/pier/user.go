package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newUser() *cobra.Command {
	o := &controlOptions{}
	return o.group("user", "Manage users", "  pier user add alice\n  pier user disable alice",
		newAddUser(o), newChangePassword(o), newSetGroups(o), newUnbind(o),
		newSetDisabled(o, "disable", "Block a user or robot on every node and end its logins", true),
		newSetDisabled(o, "enable", "Let a disabled user or robot log in again", false),
		newRemovePrincipal(o, "user"), newListPrincipals(o, "user"), newImportUsers(o))
}

func newAddUser(o *controlOptions) *cobra.Command {
	r := client.UserRequest{}
	p := passwordFlags{}
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a user", Args: cobra.ExactArgs(1),
		Long: "The first user becomes an administrator and turns access control on.\n\n" +
			"Users of a provider (pier provider) are added by their first login. Add such a user with --provider\n" +
			"to grant rights to that user, or to disable the user, before that.",
		Example: "  pier user add alice\n  pier user add bob --group dev --password-stdin < password.txt\n" +
			"  pier user add carol --provider corp",
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			if r.Provider == "" {
				var err error
				if r.Password, err = p.readNew(cmd); err != nil {
					return err
				}
			}
			added, err := client.AddUser.Do(cmd.Context(), o.client(), r)
			if err != nil {
				return err
			}
			line := "added %s"
			if added.First {
				line = "added %s as administrator; access control is on, so clients need a login"
			}
			if added.Warning != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", added.Warning)
			}
			return o.show(cmd, added, line, args[0])
		},
	}
	cmd.Flags().StringSliceVar(&r.Groups, "group", nil, "group of the user; repeatable")
	cmd.Flags().StringVar(&r.Provider, "provider", "", "provider that checks the password (see pier provider ls)")
	p.add(cmd)
	return cmd
}

func newChangePassword(o *controlOptions) *cobra.Command {
	p := passwordFlags{}
	cmd := &cobra.Command{
		Use: "password [NAME]", Short: "Change a password and end the user's logins and personal tokens",
		Long: "Without NAME, you change your own password after `pier login`. With --password-stdin, the input\n" +
			"then has two lines: the current password and the new one.\n\nFor another user, this needs admin.",
		Args: cobra.MaximumNArgs(1), Example: "  pier user password\n  pier user password alice",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || o.isOrdinaryUser(cmd, args[0]) {
				return o.changeOwnPassword(cmd, p)
			}
			password, err := p.readNew(cmd)
			if err != nil {
				return err
			}
			_, err = callAndPrint(cmd, o, client.ChangePrincipal, client.PrincipalChange{Name: args[0], Password: &password},
				printLine("changed the password of "+args[0]))
			return err
		},
	}
	p.add(cmd)
	return cmd
}

func newSetDisabled(o *controlOptions, verb, short string, disabled bool) *cobra.Command {
	return &cobra.Command{
		Use: verb + " NAME", Short: short, Args: cobra.ExactArgs(1), Example: "  pier user " + verb + " alice",
		RunE: runAction(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Disabled: &disabled}, verb + "d " + args[0]
		}),
	}
}

func newUnbind(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "unbind NAME", Short: "Let another account at the provider become this user", Args: cobra.ExactArgs(1),
		Long: "The first login binds a provider's user to the account's permanent ID. Unbind the user if the\n" +
			"person has got a new account. The next account that logs in with this name gets the user's grants.\n" +
			"The user's logins and personal tokens end.",
		Example: "  pier user unbind carol",
		RunE: runAction(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Unbind: true}, "the next login as " + args[0] + " binds the user again"
		}),
	}
}

func newSetGroups(o *controlOptions) *cobra.Command {
	none := false
	cmd := &cobra.Command{
		Use: "groups NAME [GROUP…]", Short: "Replace a user's groups",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || none != (len(args) == 1) {
				return usageError("name a user and its new groups, or a user and --none; `pier user ls` shows the groups")
			}
			return nil
		},
		Long:    "The user leaves all other groups. This ends the user's sessions and the logins of pier login.",
		Example: "  pier user groups alice dev ops\n  pier user groups alice --none",
		RunE: runAction(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			groups := append([]string{}, args[1:]...)
			return client.PrincipalChange{Name: args[0], Groups: &groups}, fmt.Sprintf("%s is in %s", args[0],
				english.Plural(len(groups), "group", ""))
		}),
	}
	cmd.Flags().BoolVar(&none, "none", false, "take the user out of all groups")
	return cmd
}

func newRemovePrincipal(o *controlOptions, kind string) *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Short: "Remove a " + kind + " and its grants", Args: cobra.ExactArgs(1),
		Example: "  pier " + kind + " rm old-" + kind,
		RunE: runAction(o, client.RemovePrincipal, func(args []string) (client.RemovalRequest, string) {
			return client.RemovalRequest{Name: args[0], Kind: kind}, fmt.Sprintf("removed %s and its grants", args[0])
		}),
	}
}

func newListPrincipals(o *controlOptions, kind string) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List the " + kind + "s", Args: cobra.NoArgs, Example: "  pier " + kind + " ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			access, err := client.ListAccess.Do(cmd.Context(), o.client(), client.None{})
			if err != nil {
				return err
			}
			found := []client.Principal{}
			for _, p := range access.Principals {
				if p.Kind == kind {
					found = append(found, p)
				}
			}
			return o.print(cmd, found, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tSTATE\tGROUPS\t"+map[string]string{"user": "PROVIDER", "robot": "EXPIRES"}[kind])
				for _, p := range found {
					last := p.Provider
					if last != "" && !p.Bound {
						last += " (unbound)"
					}
					if !p.Expires.IsZero() {
						last = localTime(p.Expires)
					} else if kind == "robot" {
						last = "never"
					}
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", p.Name, p.State, cmp.Or(strings.Join(p.Groups, ","), "-"),
						cmp.Or(last, "-"))
				}
			})
		},
	}
}

func newImportUsers(o *controlOptions) *cobra.Command {
	file := ""
	var groups []string
	cmd := &cobra.Command{
		Use: "import --htpasswd FILE", Short: "Add the users of an htpasswd file (bcrypt)", Args: cobra.NoArgs,
		Example: "  pier user import --htpasswd /etc/registry/htpasswd --group dev",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				return usageError("add --htpasswd with the file to import")
			}
			data, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			return o.importUsers(cmd, data, groups)
		},
	}
	cmd.Flags().StringVar(&file, "htpasswd", "", "`FILE` with lines of NAME:HASH, as written by htpasswd -B")
	cmd.Flags().StringSliceVar(&groups, "group", nil, "group of all imported users; repeatable")
	return cmd
}

// importUsers adds the users of all valid lines, and returns an error that names the others.
func (o *controlOptions) importUsers(cmd *cobra.Command, data []byte, groups []string) error {
	var failed []error
	added := 0
	for n, line := range strings.Split(string(data), "\n") {
		text := strings.TrimSpace(line)
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}
		name, hash, ok := strings.Cut(text, ":")
		err := errors.New("want NAME:HASH")
		if ok {
			err = client.AddUser.Run(cmd.Context(), o.client(), client.UserRequest{Name: name, Hash: hash, Groups: groups})
		}
		if err != nil && ok {
			err = fmt.Errorf("%.40q: %w", name, err)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("line %d: %w", n+1, err))
			continue
		}
		added++
	}
	if err := o.show(cmd, map[string]int{"added": added}, "added %s", english.Plural(added, "user", "")); err != nil {
		return err
	}
	return errors.Join(failed...)
}
