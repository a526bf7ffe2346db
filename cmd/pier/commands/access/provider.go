package access

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newProvider returns the `pier access provider` command.
func newProvider() *cobra.Command {
	s := &cli.Session{}

	return s.Group("provider", "Manage identity providers: LDAP and OpenID Connect",
		"  pier access provider add ldap corp --url ldaps://ldap.example.org …\n  pier access provider test corp "+
			"--user alice",
		newAddProvider(s), newTestProvider(s), newListProviders(s), newRemoveProvider(s))
}

func newAddProvider(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add",
		Short:   "Add an identity provider",
		Example: "  pier access provider add ldap --help",
	}

	return cli.Group(cmd, newAddLDAP(s), newAddOIDC(s))
}

func newListProviders(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the identity providers",
		Example: "  pier access provider ls -o json",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListProviders, printProviders),
	}
}

func printProviders(w io.Writer, providers []client.Provider) {
	cli.Header(w, "NAME\tKIND\tURL")

	for _, p := range providers {
		url := ""
		switch p.Kind() {
		case "ldap":
			url = strings.Join(p.LDAP.URLs, " ")
		case "oidc":
			url = p.OIDC.Issuer
		}

		cli.Row(w, p.Name, p.Kind(), url)
	}
}

func newRemoveProvider(s *cli.Session) *cobra.Command {
	return s.AsksAbout(providerRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove an identity provider and log out its users",
		Example: "  pier access provider rm corp",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RemoveProvider, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the provider " + args[0]
		}),
	})
}

// addsProvider completes a command that adds a provider of the given kind, and returns it. The command prints a hint
// about the next step, which is a format string in which %[1]s stands for the provider's name.
func addsProvider(s *cli.Session, cmd *cobra.Command, kind client.Provider, hint string) *cobra.Command {
	request := client.ProviderRequest{Provider: kind}
	cli.AddSettings(cmd, request.Settings())

	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		request.Provider.Name = args[0]
		if proceed, err := confirmProvider(s, request); !proceed {
			return err
		}

		if _, err := s.Call(client.AddProvider, request); err != nil {
			return err
		}

		return s.Show(request.Provider.Shown(), "added %[1]s; "+hint, args[0])
	}

	return s.AsksFirst(cmd)
}

// confirmProvider asks before a provider's new settings shut out its users or revoke their logins. A script needs no
// --yes to end sessions, because a new login brings those back.
func confirmProvider(s *cli.Session, request client.ProviderRequest) (proceed bool, err error) {
	revoked, err := s.Call(client.PlanProvider, request.Provider.Shown())
	if err != nil {
		return false, err
	}

	check, err := s.Client().TrySettings(s.Context(), request)
	if err != nil {
		return false, err
	}

	effect := cli.Effect{Summary: "no user would lose a session or a personal token"}
	if request.Replace && revoked.AffectsUsers() {
		effect = cli.Effect{
			Details:        revoked.Users,
			Summary:        revoked.Describe(),
			Question:       cli.AskToContinue,
			OnlyAtTerminal: !revoked.RevokesTokens,
		}
	}

	switch {
	case check.StoredWork && request.Replace && !s.Confirmed():
		if effect.Question != "" {
			effect.Details = append(effect.Details, effect.Summary)
		}
		effect.Summary = check.Describe()
		effect.Question = "Save them anyway?"
		effect.OnlyAtTerminal = false
	case check.Failure != "":
		s.Warn(check.Describe())
	}

	effect.Changes = providerChanges(request, revoked)
	return s.Confirm(effect)
}

func providerChanges(request client.ProviderRequest, revoked client.ProviderEffect) []cli.Change {
	if !request.Replace {
		return cli.Adds("provider", request.Provider.Name)
	}

	changes := slices.Concat(cli.Alters("provider", request.Provider.Name), cli.Removes("sessions", revoked.Users...))
	if revoked.RevokesTokens {
		changes = append(changes, cli.Removes("tokens", revoked.Users...)...)
	}
	return changes
}

const ldapHelp = "The directory authenticates everyone who is not a local user. Pier binds as --bind-dn\n" +
	"and searches with --filter, which must match exactly one entry. Then it binds as that entry with the\n" +
	"user's password.\n\n" +
	"The filter should exclude disabled users. For Active Directory, use --name-attribute sAMAccountName\n" +
	"and this filter:\n" +
	"  (&(sAMAccountName={user})(!(userAccountControl:1.2.840.113556.1.4.803:=2)))\n" +
	"A later change of the filter revokes all tokens, so to accept NAME@DOMAIN too, replace its first term\n" +
	"now with:\n" +
	"  (|(sAMAccountName={user})(userPrincipalName={user}))\n\n" +
	"Pier tries the settings first, and asks before they replace ones that work.\n\n" +
	"Groups come from the attribute memberOf, or from a search with --group-filter, such as\n" +
	"(member={dn}). Pier ignores groups unless you map them. --map 'DN=GROUP' maps one group, and\n" +
	"--all-groups maps all groups below --group-base. Names are converted to lower case.\n\n" +
	"The password of the bind user is stored unencrypted in the cluster's state, so give that user read\n" +
	"access only."

func newAddLDAP(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ldap NAME",
		Short: "Authenticate users against an LDAP directory",
		Long:  ldapHelp,
		Example: "  pier access provider add ldap corp --url ldaps://ldap1.example.org --url " +
			"ldaps://ldap2.example.org --ca " +
			"ldap-ca.crt \\\n" +
			"    --bind-dn cn=pier,ou=services,dc=example,dc=org --bind-password-file bind.txt \\\n" +
			"    --base ou=people,dc=example,dc=org --map 'cn=devs,ou=groups,dc=example,dc=org=developers'",
	}

	const hint = "try a login with `pier access provider test %[1]s --user NAME`"
	return addsProvider(s, cmd, client.Provider{LDAP: &client.LDAP{}}, hint)
}

const oidcHelp = "Users log in with a browser, using `pier auth login --oidc`. " +
	"Their name in Pier is a claim of the ID\n" +
	"token or of UserInfo, converted to lower case. A name that Pier doesn't allow is simplified, and\n" +
	"gets a unique suffix. Register Pier with the provider as a native application, with\n" +
	"the redirect URL http://127.0.0.1:18765/callback. For the web UI, also add\n" +
	"https://REGISTRY/-/login/callback.\n\n" +
	"A provider's user who has the same name as a local user is refused, until you link the two with\n" +
	"`pier user add NAME --provider`. With --name-claim email, users can log in only if the provider\n" +
	"has verified their address.\n\n" +
	"Pier ignores groups unless you map them. --map THEIRS=GROUP maps one group, and --all-groups maps\n" +
	"all groups. Everyone at the provider can log in, unless you add --require-group.\n\n" +
	"A session lasts 12 hours. Pier asks the provider about each user at least hourly, so allow refresh\n" +
	"tokens and the scope offline_access. The client secret and the refresh tokens are stored\n" +
	"unencrypted in the cluster's state, and are never sent to users."

func newAddOIDC(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "oidc NAME",
		Short: "Authenticate users with an OpenID Connect provider",
		Long:  oidcHelp,
		Example: "  pier access provider add oidc corp --issuer https://login.example.org --client-id pier --all-groups " +
			"--group-prefix corp-",
	}

	const hint = "log in with `pier auth login --oidc %[1]s`"
	return addsProvider(s, cmd, client.Provider{OIDC: &client.OIDC{}}, hint)
}

func newTestProvider(s *cli.Session) *cobra.Command {
	var request client.ProviderTest
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "test NAME --user USER",
		Short: "Try a login at an LDAP provider and show each step",
		Long: "The command also shows the user's groups.\n\n" +
			"The exit code is 0 if the provider accepts the user, and 3 if not.",
		Example: "  pier access provider test corp --user alice\n  pier access provider test corp --user alice --lookup-only",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return testProvider(s, request, password)
		},
	}

	cmd.Flags().StringVar(&request.User, "user", "", "user name to test")
	cmd.Flags().BoolVar(&request.LookupOnly, "lookup-only", false, "search for the user without checking a password")
	password.Add(cmd)
	cmd.MarkFlagsMutuallyExclusive("lookup-only", "password-stdin")

	return cmd
}

func testProvider(s *cli.Session, request client.ProviderTest, password cli.PasswordFlags) error {
	if request.User == "" {
		return cli.UsageError("add --user with the name to log in with")
	}

	if !request.LookupOnly {
		typed, err := password.Read(s.Cmd)
		if err != nil {
			return err
		}
		request.Password = typed
	}

	report, err := s.CallAndPrint(client.TestProvider, request, printProviderReport)
	return cli.ExitUnless(report.OK, cli.ExitNo, err)
}

func printProviderReport(w io.Writer, report client.ProviderReport) {
	for _, s := range report.Steps {
		fmt.Fprintln(w, s)
	}

	if report.OK {
		fmt.Fprintf(w, "yes: %s, groups: %s\n", report.Name, strings.Join(report.Groups, " "))
	}
}

func providerRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	provider, err := s.FindListed(client.ListProviders, "provider", args[0],
		func(p client.Provider) string { return p.Name })
	if err != nil {
		return cli.Effect{}, err
	}

	access, err := s.Call(client.ListAccess, client.None{})
	if err != nil {
		return cli.Effect{}, err
	}

	changes := cli.Removes("provider", provider.Name)
	var users []string
	for _, account := range access.Principals {
		if account.Provider == provider.Name {
			users = append(users, "user "+account.Name)
			changes = append(changes, cli.Removes("user", account.Name)...)
		}
	}

	return cli.Effect{
		Details: users,
		Summary: fmt.Sprintf("the provider %s would be removed, and %s would lose access",
			provider.Name, cli.Counted(len(users), "user")),
		Question: cli.AskToRemove,
		Changes:  changes,
	}, nil
}
