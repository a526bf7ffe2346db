package access

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewUser returns the `pier user` command.
func NewUser() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": principalNames}}
	return s.Group("user", "Manage users and their passwords", "  pier user add alice\n  pier user disable alice",
		newAddUser(s), newChangePassword(s), newSetGroups(s), newUnbind(s),
		newSetDisabled(s, "user", "disable", "Disable a user or robot, and log it out on all nodes"),
		newSetDisabled(s, "user", "enable", "Let a disabled user or robot log in again"),
		newRemovePrincipal(s, "user"), newListPrincipals(s, "user"), newShowPrincipal(s, "user"), newImportUsers(s))
}

func newAddUser(s *cli.Session) *cobra.Command {
	var request client.UserRequest
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: "The first user becomes an administrator, and adding that user turns access control on.\n\n" +
			"Users of an identity provider (see `pier access provider`) are added automatically when they first log in.\n" +
			"To grant permissions to such a user beforehand, or to disable the user, add the user with\n" +
			"--provider.",
		Example: "  pier user add alice\n  pier user add bob --group dev --password-stdin < password.txt\n" +
			"  pier user add carol --provider corp",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return addUser(s, request, password)
		},
	}

	cmd.Flags().StringSliceVar(&request.Groups, "group", nil, "group to add the user to; repeatable")
	cmd.Flags().StringVar(&request.Provider, "provider", "",
		"identity provider that authenticates the user (see pier access provider ls)")
	password.Add(cmd)

	return cmd
}

func addUser(s *cli.Session, request client.UserRequest, password cli.PasswordFlags) error {
	if request.Provider == "" {
		typed, err := password.ReadNew(s.Cmd)
		if err != nil {
			return err
		}
		request.Password = typed
	}

	added, err := cli.Call(s, client.AddUser, request)
	if err != nil {
		return err
	}

	if added.Warning != "" {
		fmt.Fprintln(s.Cmd.ErrOrStderr(), "warning:", added.Warning)
	}

	if added.First {
		return s.Show(added, "added %s as administrator; access control is on, so clients need a login", request.Name)
	}

	return s.Show(added, "added %s", request.Name)
}

func newChangePassword(s *cli.Session) *cobra.Command {
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "password [NAME]",
		Short: "Change a password, and revoke the user's sessions and personal tokens",
		Long: "Without NAME, the command changes your own password; run `pier auth login` first. With --password-stdin,\n" +
			"the input must then have two lines: the current password and the new one.\n\n" +
			"Changing another user's password requires the admin permission.",
		Example: "  pier user password\n  pier user password alice",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || isOrdinaryUser(s, args[0]) {
				return changeOwnPassword(s, password)
			}
			return resetPassword(s, args[0], password)
		},
	}
	password.Add(cmd)

	return s.AsksAbout(credentialReset, cmd)
}

// resetPassword sets a user's password without asking for the current one. It requires the admin permission.
func resetPassword(s *cli.Session, name string, password cli.PasswordFlags) error {
	typed, err := password.ReadNew(s.Cmd)
	if err != nil {
		return err
	}

	change := client.PrincipalChange{Name: name, Password: &typed}
	_, err = cli.CallAndPrint(s, client.ChangePrincipal, change, cli.PrintLine("changed the password of "+name))
	return err
}

// newSetDisabled returns the disable or enable command for one kind of account, which is "user" or "robot".
func newSetDisabled(s *cli.Session, kind, verb, short string) *cobra.Command {
	disabled := verb == "disable"
	exampleNames := map[string]string{"user": "alice", "robot": "ci"}

	return &cobra.Command{
		Use:     verb + " NAME",
		Short:   short,
		Example: "  pier " + kind + " " + verb + " " + exampleNames[kind],
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Disabled: &disabled}, verb + "d " + args[0]
		}),
	}
}

func newUnbind(s *cli.Session) *cobra.Command {
	return s.AsksAbout(credentialReset, &cobra.Command{
		Use:   "unbind NAME",
		Short: "Unlink a user from their account at the identity provider",
		Long: "A user's first login binds the user to the permanent ID of their account at the provider. Unbind the\n" +
			"user if the person has a new account. The next account that logs in with this name gets the user's\n" +
			"permissions. The user's sessions and personal tokens are revoked.",
		Example: "  pier user unbind carol",
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Unbind: true}, "the next login as " + args[0] + " binds the user again"
		}),
	})
}

func newSetGroups(s *cli.Session) *cobra.Command {
	var none bool

	cmd := &cobra.Command{
		Use:   "groups NAME [GROUP…]",
		Short: "Replace a user's groups",
		Long: "The user is removed from all groups that you don't list, and is logged out of the web UI and the\n" +
			"command line. To change a single membership, use `pier group add` or `pier group rm`.",
		Args: func(_ *cobra.Command, args []string) error {
			hasGroups := len(args) > 1
			if len(args) == 0 || hasGroups == none {
				return cli.UsageError("name a user and its new groups, or a user and --none; `pier user ls` shows the groups")
			}
			return nil
		},
		RunE: s.Bind(replaceGroups),
	}
	cmd.Flags().BoolVar(&none, "none", false, "remove the user from all groups")

	return cmd
}

// newRemovePrincipal returns the rm command for one kind of account, which is "user" or "robot".
func newRemovePrincipal(s *cli.Session, kind string) *cobra.Command {
	return s.AsksAbout(accountRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a " + kind + ", its grants and its in-use list",
		Example: "  pier " + kind + " rm old-" + kind,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return removePrincipal(s, kind, args[0])
		},
	})
}

func removePrincipal(s *cli.Session, kind, name string) error {
	outcome := "removed " + name + " and its grants"

	// An unreadable list must not keep an administrator from revoking access.
	lists, err := cli.Call(s, client.ListInUse, client.None{})
	if err != nil {
		outcome += "\nif it had an in-use list, retention policies can now delete those images"
	} else if slices.ContainsFunc(lists, func(list client.InUseList) bool { return list.Owner == name }) {
		outcome += "\nits in-use list has ended, so retention policies can now delete those images; " +
			"`pier policy test '**'` shows which"
	}

	request := client.RemovalRequest{Name: name, Kind: kind}
	_, err = cli.CallAndPrint(s, client.RemovePrincipal, request, cli.PrintLine(outcome))
	return err
}

// newListPrincipals returns the ls command for one kind of account, which is "user" or "robot".
func newListPrincipals(s *cli.Session, kind string) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the " + kind + "s",
		Example: "  pier " + kind + " ls",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return listPrincipals(s, kind)
		},
	}
}

// newShowPrincipal returns the show command for one kind of account, which is "user" or "robot".
func newShowPrincipal(s *cli.Session, kind string) *cobra.Command {
	return &cobra.Command{
		Use:     "show NAME",
		Short:   "Show a " + kind + " with its groups, permissions and namespaces",
		Example: "  pier " + kind + " show NAME",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return showPrincipal(s, kind, args[0])
		},
	}
}

func showPrincipal(s *cli.Session, kind, name string) error {
	account, _, err := findAccount(s, kind, name)
	if err != nil {
		return err
	}

	return s.Print([]client.Principal{account}, func(w io.Writer) {
		// Nodes of version 0.3.0 lack this call.
		identity, err := cli.Call(s, client.DescribeAccount, client.NameRequest{Name: name})
		if err != nil {
			s.Warn("can't show the groups and permissions; `pier access ls` lists the grants: " + err.Error())
		} else {
			printIdentity(w, identity)
		}

		printCredentials(w, account)
	})
}

// printCredentials prints whether and how an account can log in.
func printCredentials(w io.Writer, account client.Principal) {
	cli.PrintProperty(w, "State", account.State)
	cli.PrintProperty(w, "Login", account.Login)
	cli.PrintProperty(w, "Tokens", describeTokens(account.Tokens)...)

	if account.Kind == "robot" {
		cli.PrintProperty(w, "Secrets", fmt.Sprint(len(account.Secrets)))
		cli.PrintProperty(w, "Expires", expiryOrProvider(account))
		cli.PrintProperty(w, "Last used", lastUse(account))
	}
}

// errUsersHidden keeps an owner from mistaking the list of a namespace's accounts for a registry without users.
var errUsersHidden error = &client.Error{
	Status:  403,
	Code:    "DENIED",
	Message: "listing users needs the admin permission on **; `pier access ls` shows who has access to your namespace",
}

func listPrincipals(s *cli.Session, kind string) error {
	access, err := cli.Call(s, client.ListAccess, client.None{})
	if err != nil {
		return err
	}
	if kind == "user" && len(access.Namespaces) > 0 {
		return errUsersHidden
	}

	found := []client.Principal{}
	for _, p := range access.Principals {
		if p.Kind == kind {
			found = append(found, p)
		}
	}

	return s.Print(found, func(w io.Writer) { printPrincipals(w, kind, found) })
}

func printPrincipals(w io.Writer, kind string, principals []client.Principal) {
	if kind == "robot" {
		cli.Header(w, "NAME\tSTATE\tGROUPS\tEXPIRES\tLAST USED\tNAMESPACE?\tLOGIN?", "LAST USED", "NAMESPACE", "GROUPS")
	} else {
		cli.Header(w, "NAME\tSTATE\tGROUPS\tPROVIDER")
	}

	for _, p := range principals {
		cells := []any{p.Name, cli.State(p.State), cmp.Or(strings.Join(p.Groups, ","), "-"), expiryOrProvider(p)}
		if kind == "robot" {
			cells = append(cells, lastUse(p), cmp.Or(p.Namespace, "-"), cmp.Or(p.Login, "-"))
		}
		cli.Row(w, cells...)
	}
}

// lastUse describes when a robot was last used. It avoids "never", because version 0.1.0 didn't record uses.
func lastUse(robot client.Principal) string {
	if robot.LastUsed.IsZero() {
		return "-"
	}
	return cli.Ago(robot.LastUsed)
}

// expiryOrProvider returns a robot's expiry, or a user's identity provider.
func expiryOrProvider(p client.Principal) string {
	switch {
	case !p.Expires.IsZero():
		return cli.FormatTime(p.Expires)
	case p.Kind == "robot":
		return "never"
	case p.Provider == "":
		return "-"
	case !p.Bound:
		return p.Provider + " (unbound)"
	}

	return p.Provider
}

func newImportUsers(s *cli.Session) *cobra.Command {
	var file string
	var groups []string

	cmd := &cobra.Command{
		Use:     "import --htpasswd FILE",
		Short:   "Add the users of an htpasswd file (bcrypt)",
		Example: "  pier user import --htpasswd /etc/registry/htpasswd --group dev",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return importUsers(s, file, groups)
		},
	}
	cmd.Flags().StringVar(&file, "htpasswd", "", "`FILE` with lines of NAME:HASH, as written by htpasswd -B")
	cmd.Flags().StringSliceVar(&groups, "group", nil, "group to add all imported users to; repeatable")

	return cmd
}

// importUsers adds the users in an htpasswd file. It continues after an invalid line, and returns the errors of all
// such lines at the end. Any other error, such as an unreachable node, ends the import.
func importUsers(s *cli.Session, file string, groups []string) error {
	if file == "" {
		return cli.UsageError("add --htpasswd with the file to import")
	}

	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}

	var failed []error
	added := 0
	for n, line := range strings.Split(string(data), "\n") {
		text := strings.TrimSpace(line)
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}

		err := importUser(s, text, groups)
		if err == nil {
			added++
			continue
		}

		if !isBadEntry(err) {
			failed = append(failed, fmt.Errorf("the import stopped at line %d: %w", n+1, err))
			break
		}
		failed = append(failed, fmt.Errorf("line %d: %w", n+1, err))
	}

	if err := s.Show(map[string]int{"added": added}, "added %s", cli.Counted(added, "user")); err != nil {
		return err
	}

	return errors.Join(failed...)
}

var errNotHtpasswd = errors.New("not an htpasswd entry; want NAME:HASH")

// isBadEntry reports whether an error from importUser concerns only that line, so that the next line may succeed.
func isBadEntry(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Status == http.StatusBadRequest || refusal.Status == http.StatusConflict
	}

	return errors.Is(err, errNotHtpasswd)
}

// importUser adds the user in one line of an htpasswd file.
func importUser(s *cli.Session, line string, groups []string) error {
	name, hash, ok := strings.Cut(line, ":")
	if !ok {
		return errNotHtpasswd
	}

	request := client.UserRequest{Name: name, Hash: hash, Groups: groups}
	if _, err := cli.Call(s, client.AddUser, request); err != nil {
		return fmt.Errorf("%.40q: %w", name, err)
	}

	return nil
}

// findAccount returns a user or a robot, and the grants that name it.
func findAccount(s *cli.Session, kind, name string) (client.Principal, []client.Grant, error) {
	access, err := cli.Call(s, client.ListAccess, client.None{})
	if err != nil {
		return client.Principal{}, nil, err
	}
	if kind == "user" && len(access.Namespaces) > 0 {
		return client.Principal{}, nil, errUsersHidden
	}

	i := slices.IndexFunc(access.Principals, func(p client.Principal) bool { return p.Name == name && p.Kind == kind })
	if i < 0 {
		return client.Principal{}, nil, fmt.Errorf("no such %s: %s; `pier %[1]s ls` lists them", kind, name)
	}

	grants := slices.DeleteFunc(access.Grants, func(g client.Grant) bool { return g.Subject != name })
	return access.Principals[i], grants, nil
}

// accountRemoval describes `pier user rm` and `pier robot rm`.
func accountRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	account, grants, err := findAccount(s, s.Cmd.Parent().Name(), args[0])
	if err != nil {
		return cli.Effect{}, err
	}

	details := describeTokens(account.Tokens)
	for _, grant := range grants {
		details = append(details, "grant "+grant.Right+" "+grant.Pattern)
	}

	// An unreadable list must not keep anyone from revoking access.
	lists, err := cli.Call(s, client.ListInUse, client.None{})
	if err != nil {
		details = append(details, "its in-use list, if it has one")
	}
	for _, list := range lists {
		if list.Owner == account.Name {
			details = append(details, "in-use list that protects "+cli.Counted(len(list.Images), "image")+" from retention")
		}
	}

	return cli.Effect{
		Details: details,
		Summary: fmt.Sprintf("the %s %s would be logged out, and removed with its credentials and %s",
			account.Kind, account.Name, cli.Counted(len(grants), "grant")),
		Question: cli.AskToRemove,
	}, nil
}

// principalNames returns the existing users or robots as shell completions, for the commands that act on one of them.
func principalNames(s *cli.Session, _ string) []string {
	noun := s.Cmd.Parent().Name()
	if s.Cmd.Name() == "add" || noun == "trust" {
		return nil
	}

	return s.AccountNames(noun)
}
