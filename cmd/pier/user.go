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
		newAddUser(o), newChangePassword(o), newSetGroups(o),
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
			"Users of a provider (pier provider) can log in without being added. Add such a user with --provider\n" +
			"only if you want to grant rights to that user, or to disable the user.",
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
		Use: "password NAME", Short: "Change a user's password and end the user's logins", Args: cobra.ExactArgs(1),
		Example: "  pier user password alice",
		RunE: func(cmd *cobra.Command, args []string) error {
			password, err := p.readNew(cmd)
			if err != nil {
				return err
			}
			_, err = call(cmd, o, client.ChangePrincipal, client.PrincipalChange{Name: args[0], Password: &password},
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
		RunE: act(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Disabled: &disabled}, verb + "d " + args[0]
		}),
	}
}

func newSetGroups(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "groups NAME [GROUP…]", Short: "Replace a user's groups", Args: cobra.MinimumNArgs(1),
		Long: "The user leaves all other groups. Without GROUP, the user is in no group. This ends the user's\n" +
			"logins, including those of docker login.",
		Example: "  pier user groups alice dev ops",
		RunE: act(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			groups := append([]string{}, args[1:]...)
			return client.PrincipalChange{Name: args[0], Groups: &groups}, fmt.Sprintf("%s is in %s", args[0],
				english.Plural(len(groups), "group", ""))
		}),
	}
}

func newRemovePrincipal(o *controlOptions, kind string) *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Short: "Remove a " + kind + " and its grants", Args: cobra.ExactArgs(1),
		Example: "  pier " + kind + " rm old-" + kind,
		RunE: act(o, client.RemovePrincipal, func(args []string) (client.RemovalRequest, string) {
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
					state, last := "active", p.Provider
					if p.Disabled {
						state = "disabled"
					}
					if !p.Expires.IsZero() {
						last = localTime(p.Expires)
					} else if kind == "robot" {
						last = "never"
					}
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", p.Name, state, cmp.Or(strings.Join(p.Groups, ","), "-"),
						cmp.Or(last, "-"))
				}
			})
		},
	}
}

func newImportUsers(o *controlOptions) *cobra.Command {
	file := ""
	cmd := &cobra.Command{
		Use: "import --htpasswd FILE", Short: "Add the users of an htpasswd file (bcrypt)", Args: cobra.NoArgs,
		Example: "  pier user import --htpasswd /etc/registry/htpasswd",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				return usageError("add --htpasswd with the file to import")
			}
			data, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			return o.importUsers(cmd, data)
		},
	}
	cmd.Flags().StringVar(&file, "htpasswd", "", "`FILE` with lines of NAME:HASH, as written by htpasswd -B")
	return cmd
}

// importUsers adds the users of all valid lines, and returns an error that names the others.
func (o *controlOptions) importUsers(cmd *cobra.Command, data []byte) error {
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
			err = client.AddUser.Run(cmd.Context(), o.client(), client.UserRequest{Name: name, Hash: hash})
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
