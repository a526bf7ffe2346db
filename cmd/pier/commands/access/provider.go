package access

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewProvider returns the `pier provider` command.
func NewProvider() *cobra.Command {
	s := &cli.Session{}

	return s.Group("provider", "Manage identity providers: LDAP and OpenID Connect",
		"  pier provider add ldap corp --url ldaps://ldap.example.org …\n  pier provider test corp --user alice",
		newAddProvider(s), newTestProvider(s), newListProviders(s), newRemoveProvider(s))
}

func newAddProvider(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add",
		Short:   "Add an identity provider",
		Example: "  pier provider add ldap --help",
	}

	return cli.Group(cmd, newAddLDAP(s), newAddOIDC(s))
}

func newListProviders(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the identity providers",
		Example: "  pier provider ls -o json",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.ListProviders, printProviders),
	}
}

func printProviders(w io.Writer, providers []client.Provider) {
	fmt.Fprintln(w, "NAME\tKIND\tURL")

	for _, p := range providers {
		url := ""
		switch p.Kind() {
		case "ldap":
			url = strings.Join(p.LDAP.URLs, " ")
		case "oidc":
			url = p.OIDC.Issuer
		}

		fmt.Fprintf(w, "%s\t%s\t%s\n", p.Name, p.Kind(), url)
	}
}

func newRemoveProvider(s *cli.Session) *cobra.Command {
	return s.AsksAbout(providerRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove an identity provider and log out its users",
		Example: "  pier provider rm corp",
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.RemoveProvider, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the provider " + args[0]
		}),
	})
}

// providerFlags holds the flags that LDAP and OpenID providers have in common.
type providerFlags struct {
	secretFile string
	caFile     string
	groups     []string
	replace    bool
	keepSecret bool
}

func (p *providerFlags) add(cmd *cobra.Command, allGroups *bool, prefix *string) {
	flags := cmd.Flags()
	flags.StringVar(&p.caFile, "ca", "", "file with the provider's CA certificate (PEM), instead of the system's CAs")
	flags.StringArrayVar(&p.groups, "map", nil,
		"THEIRS=GROUP: use the provider's group THEIRS as GROUP in Pier; repeatable")
	flags.BoolVar(allGroups, "all-groups", false, "map all of the provider's groups to groups of the same name in Pier")
	flags.StringVar(prefix, "group-prefix", "", "with --all-groups, prefix for the group names in Pier")
	flags.BoolVar(&p.replace, "replace", false, "replace an existing provider and log out its users")
	flags.BoolVar(&p.keepSecret, "keep-secret", false, "with --replace, keep the stored bind password or client secret")
}

// read loads the provider's secret and CA certificate from their files, and parses the --map flags. The keys of groups
// are the provider's group names, and the values are the corresponding names in Pier.
func (p *providerFlags) read(cmd *cobra.Command) (secret, ca string, groups map[string]string, err error) {
	secret, err = cli.ReadSecret(cmd, p.secretFile)
	if err != nil {
		return "", "", nil, err
	}

	ca, err = cli.ReadCA(p.caFile)
	if err != nil {
		return "", "", nil, err
	}

	groups = make(map[string]string)
	for _, mapping := range p.groups {
		// Split at the last equals sign, because an LDAP distinguished name contains equals signs too.
		i := strings.LastIndexByte(mapping, '=')
		if i < 1 {
			return "", "", nil, cli.UsageError("--map %s: want THEIRS=GROUP, which is the provider's group followed by "+
				"its name in Pier", mapping)
		}

		groups[strings.TrimSpace(mapping[:i])] = strings.TrimSpace(mapping[i+1:])
	}

	return secret, ca, groups, nil
}

// save adds the provider to the cluster, and prints a hint about the next step. The hint is a format string in which
// %[1]s stands for the provider's name.
func (p *providerFlags) save(s *cli.Session, provider client.Provider, hint string) error {
	r := client.ProviderRequest{Provider: provider, Replace: p.replace, KeepSecret: p.keepSecret}
	if _, err := cli.Call(s, client.AddProvider, r); err != nil {
		return err
	}

	return s.Show(provider.Shown(), "added %[1]s; "+hint, provider.Name)
}

const ldapHelp = "The directory authenticates everyone who is not a local user. Pier binds as --bind-dn\n" +
	"and searches with --filter, which must match exactly one entry. Then it binds as that entry with the\n" +
	"user's password.\n\n" +
	"The filter should exclude disabled users. For Active Directory, use --name-attribute sAMAccountName\n" +
	"and this filter:\n" +
	"  (&(sAMAccountName={user})(!(userAccountControl:1.2.840.113556.1.4.803:=2)))\n\n" +
	"Groups come from the attribute memberOf, or from a search with --group-filter, such as\n" +
	"(member={dn}). Pier ignores groups unless you map them. --map 'DN=GROUP' maps one group, and\n" +
	"--all-groups maps all groups below --group-base. Names are converted to lower case.\n\n" +
	"The password of the bind user is stored unencrypted in the cluster's state, so give that user read\n" +
	"access only."

func newAddLDAP(s *cli.Session) *cobra.Command {
	var ldap client.LDAP
	var common providerFlags

	cmd := &cobra.Command{
		Use:   "ldap NAME",
		Short: "Authenticate users against an LDAP directory",
		Long:  ldapHelp,
		Example: "  pier provider add ldap corp --url ldaps://ldap1.example.org --url ldaps://ldap2.example.org --ca " +
			"ldap-ca.crt \\\n" +
			"    --bind-dn cn=pier,ou=services,dc=example,dc=org --bind-password-file bind.txt \\\n" +
			"    --base ou=people,dc=example,dc=org --map 'cn=devs,ou=groups,dc=example,dc=org=developers'",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			ldap.BindPassword, ldap.CA, ldap.Groups.Map, err = common.read(cmd)
			if err != nil {
				return err
			}

			provider := client.Provider{Name: args[0], LDAP: &ldap}
			return common.save(s, provider, "try a login with `pier provider test %[1]s --user NAME`")
		},
	}

	flags := cmd.Flags()
	flags.StringArrayVar(&ldap.URLs, "url", nil,
		"ldaps://HOST, or ldap://HOST for StartTLS; repeat the flag for more servers")
	flags.BoolVar(&ldap.Insecure, "insecure-ldap", false, "use ldap:// without TLS, which exposes passwords")
	flags.StringVar(&ldap.BindDN, "bind-dn", "", "DN to bind as when searching the directory (default anonymous)")
	flags.StringVar(&common.secretFile, "bind-password-file", "",
		"file with the password of --bind-dn; - for standard input")
	flags.StringVar(&ldap.Base, "base", "", "base DN of the search for users")
	flags.StringVar(&ldap.Filter, "filter", "", "filter that finds a user (default (uid={user}))")
	flags.StringVar(&ldap.NameAttribute, "name-attribute", "",
		"attribute with the user's name in Pier; users must not be able to change it (default uid)")
	flags.StringVar(&ldap.Groups.Attribute, "group-attribute", "",
		"attribute with the DNs of the user's groups (default memberOf)")
	flags.StringVar(&ldap.Groups.Base, "group-base", "", "base DN of the groups; other groups are ignored")
	flags.StringVar(&ldap.Groups.Filter, "group-filter", "",
		"filter that finds a user's groups, such as (member={dn}) or (memberUid={user})")
	common.add(cmd, &ldap.Groups.All, &ldap.Groups.Prefix)

	return cmd
}

const oidcHelp = "Users log in with a browser, using `pier login --oidc`. Their name in Pier is a claim of the ID\n" +
	"token or of UserInfo, converted to lower case. A name that Pier doesn't allow is simplified, and\n" +
	"gets a unique suffix. Register Pier with the provider as a native application, with\n" +
	"the redirect URL http://127.0.0.1/callback on any port. For the web UI, also add\n" +
	"https://REGISTRY/-/login/callback.\n\n" +
	"A provider's user who has the same name as a local user is refused, until you link the two with\n" +
	"`pier user add NAME --provider`. With --name-claim email, users can log in only if the provider\n" +
	"has verified their address.\n\n" +
	"Pier ignores groups unless you map them. --map THEIRS=GROUP maps one group, and --all-groups maps\n" +
	"all groups.\n\n" +
	"A session lasts 12 hours. The client secret is stored unencrypted in the cluster's state, and\n" +
	"is never sent to users."

func newAddOIDC(s *cli.Session) *cobra.Command {
	var oidc client.OIDC
	var common providerFlags

	cmd := &cobra.Command{
		Use:   "oidc NAME",
		Short: "Authenticate users with an OpenID Connect provider",
		Long:  oidcHelp,
		Example: "  pier provider add oidc corp --issuer https://login.example.org --client-id pier --all-groups " +
			"--group-prefix corp-",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			oidc.ClientSecret, oidc.CA, oidc.Map, err = common.read(cmd)
			if err != nil {
				return err
			}

			provider := client.Provider{Name: args[0], OIDC: &oidc}
			return common.save(s, provider, "log in with `pier login --oidc %[1]s`")
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&oidc.Issuer, "issuer", "", "URL of the issuer")
	flags.BoolVar(&oidc.Insecure, "insecure-http", false,
		"allow an issuer without TLS; an attacker on the network could then log in as any user")
	flags.StringVar(&oidc.ClientID, "client-id", "", "client ID of Pier at the provider")
	flags.StringVar(&common.secretFile, "client-secret-file", "",
		"file with the client secret, if the provider needs one; - for standard input")
	flags.StringSliceVar(&oidc.Scopes, "scope", nil,
		"scope to request in addition to openid, such as profile or groups; repeatable")
	flags.StringVar(&oidc.NameClaim, "name-claim", "",
		"claim with the user's name in Pier; users must not be able to change it (default preferred_username)")
	flags.BoolVar(&oidc.IDTokens, "accept-id-tokens", false,
		"accept ID tokens that other programs obtained; unsafe if the issuer also serves CI jobs")
	flags.StringVar(&oidc.GroupsClaim, "groups-claim", "", "claim with the user's groups (default groups)")
	common.add(cmd, &oidc.All, &oidc.Prefix)

	return cmd
}

func newTestProvider(s *cli.Session) *cobra.Command {
	var request client.ProviderTest
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "test NAME --user USER",
		Short: "Try a login at an LDAP provider and show each step",
		Long: "The command also shows the user's groups.\n\n" +
			"The exit code is 0 if the provider accepts the user, and 1 if not.",
		Example: "  pier provider test corp --user alice\n  pier provider test corp --user alice --lookup-only",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return testProvider(s, request, password)
		},
	}

	cmd.Flags().StringVar(&request.User, "user", "", "user name to test")
	cmd.Flags().BoolVar(&request.LookupOnly, "lookup-only", false, "search for the user without checking a password")
	password.Add(cmd)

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

	report, err := cli.CallAndPrint(s, client.TestProvider, request, printProviderReport)
	return cli.ExitUnless(report.OK, cli.ExitFailure, err)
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
	provider, err := cli.FindListed(s, client.ListProviders, "provider", args[0],
		func(p client.Provider) string { return p.Name })
	if err != nil {
		return cli.Effect{}, err
	}

	access, err := cli.Call(s, client.ListAccess, client.None{})
	if err != nil {
		return cli.Effect{}, err
	}

	var users []string
	for _, account := range access.Principals {
		if account.Provider == provider.Name {
			users = append(users, "user "+account.Name)
		}
	}

	return cli.Effect{
		Details: users,
		Summary: fmt.Sprintf("the provider %s would be removed, and %s would lose access",
			provider.Name, cli.Counted(len(users), "user")),
		Question: cli.AskToRemove,
	}, nil
}
