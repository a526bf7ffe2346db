package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newProvider() *cobra.Command {
	o := &controlOptions{}
	return o.group("provider", "Manage providers of users: LDAP and OpenID Connect",
		"  pier provider add ldap corp --url ldaps://ldap.example.org …\n  pier provider test corp --user alice",
		group(&cobra.Command{Use: "add", Short: "Add a provider", Example: "  pier provider add ldap --help"},
			newAddLDAP(o), newAddOIDC(o)), newTestProvider(o),
		&cobra.Command{
			Use: "ls", Short: "List the providers", Args: cobra.NoArgs, Example: "  pier provider ls -o json",
			RunE: runQuery(o, client.ListProviders, func(w io.Writer, providers []client.Provider) {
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
			}),
		},
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a provider and end the logins of its users", Args: cobra.ExactArgs(1),
			Example: "  pier provider rm corp",
			RunE: runAction(o, client.RemoveProvider, func(args []string) (client.NameRequest, string) {
				return client.NameRequest{Name: args[0]}, "removed the provider " + args[0]
			}),
		},
	)
}

// providerFlags are the flags that every kind of provider has.
type providerFlags struct {
	secretFile string
	caFile     string
	groups     []string
	replace    bool
}

func (p *providerFlags) add(cmd *cobra.Command, allGroups *bool, prefix *string) {
	f := cmd.Flags()
	f.StringVar(&p.caFile, "ca", "", "file with the provider's CA certificate (PEM), instead of the system's CAs")
	f.StringArrayVar(&p.groups, "map", nil, "THEIRS=GROUP: use the provider's group THEIRS as GROUP in Pier; repeatable")
	f.BoolVar(allGroups, "all-groups", false, "use all groups under their own names")
	f.StringVar(prefix, "group-prefix", "", "with --all-groups, put this before each group's name in Pier")
	f.BoolVar(&p.replace, "replace", false, "replace an existing provider and end the logins of its users")
}

// read returns the secret, the CA and the names of groups.
func (p *providerFlags) read(cmd *cobra.Command) (secret, ca string, groups map[string]string, err error) {
	if secret, err = readSecret(cmd, p.secretFile); err != nil {
		return "", "", nil, err
	}
	if ca, err = readCA(p.caFile); err != nil {
		return "", "", nil, err
	}
	groups = make(map[string]string)
	for _, m := range p.groups {
		i := strings.LastIndexByte(m, '=') // a DN contains = too
		if i < 1 {
			return "", "", nil, usageError("--map %s: want THEIRS=GROUP", m)
		}
		groups[strings.TrimSpace(m[:i])] = strings.TrimSpace(m[i+1:])
	}
	return secret, ca, groups, nil
}

// save adds the provider and prints a hint. In the hint, %[1]s stands for the provider's name.
func (p *providerFlags) save(cmd *cobra.Command, o *controlOptions, provider client.Provider, hint string) error {
	r := client.ProviderRequest{Provider: provider, Replace: p.replace}
	if err := client.AddProvider.Run(cmd.Context(), o.client(), r); err != nil {
		return err
	}
	return o.show(cmd, provider.Shown(), "added %[1]s; "+hint, provider.Name)
}

const ldapHelp = "The directory checks the passwords of all names that are not local users. Pier binds as --bind-dn\n" +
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

func newAddLDAP(o *controlOptions) *cobra.Command {
	l := client.LDAP{}
	p := providerFlags{}
	cmd := &cobra.Command{
		Use: "ldap NAME", Short: "Let an LDAP directory check passwords", Args: cobra.ExactArgs(1),
		Long: ldapHelp,
		Example: "  pier provider add ldap corp --url ldaps://ldap1.example.org --url ldaps://ldap2.example.org --ca " +
			"ldap-ca.crt \\\n" +
			"    --bind-dn cn=pier,ou=services,dc=example,dc=org --bind-password-file bind.txt \\\n" +
			"    --base ou=people,dc=example,dc=org --map 'cn=devs,ou=groups,dc=example,dc=org=developers'",
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if l.BindPassword, l.CA, l.Groups.Map, err = p.read(cmd); err != nil {
				return err
			}
			return p.save(cmd, o, client.Provider{Name: args[0], LDAP: &l},
				"try a login with `pier provider test %[1]s --user NAME`")
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&l.URLs, "url", nil, "ldaps://HOST, or ldap://HOST for StartTLS; repeat it for further servers")
	f.BoolVar(&l.Insecure, "insecure-ldap", false, "use ldap:// without TLS, which exposes passwords")
	f.StringVar(&l.BindDN, "bind-dn", "", "DN of the user that searches (default anonymous)")
	f.StringVar(&p.secretFile, "bind-password-file", "", "file with the password of --bind-dn; - for standard input")
	f.StringVar(&l.Base, "base", "", "base DN of the search for users")
	f.StringVar(&l.Filter, "filter", "", "filter that finds a user (default (uid={user}))")
	f.StringVar(&l.NameAttribute, "name-attribute", "",
		"attribute with the user's name in Pier; users must not be able to change it (default uid)")
	f.StringVar(&l.Groups.Attribute, "group-attribute", "",
		"attribute with the DNs of the user's groups (default memberOf)")
	f.StringVar(&l.Groups.Base, "group-base", "", "base DN of the groups; other groups are ignored")
	f.StringVar(&l.Groups.Filter, "group-filter", "",
		"filter that finds a user's groups, such as (member={dn}) or (memberUid={user})")
	p.add(cmd, &l.Groups.All, &l.Groups.Prefix)
	return cmd
}

const oidcHelp = "Users log in with a browser (pier login --oidc). Their name in Pier comes from a claim of the ID\n" +
	"token, in lower case. Register Pier at the provider as a native application, with the redirect URL\n" +
	"http://127.0.0.1/callback on any port. For the web UI, add https://REGISTRY/-/login/callback.\n\n" +
	"If a local user has the same name, the provider's user is refused; `pier user add NAME --provider`\n" +
	"links them. With --name-claim email, users can log in only if the provider has verified their\n" +
	"address.\n\n" +
	"Pier ignores groups unless you map them. --map THEIRS=GROUP maps one group, and --all-groups maps\n" +
	"all groups.\n\n" +
	"A login lasts 12 hours. The client secret is stored unencrypted in the cluster's state, and never\n" +
	"sent to users."

func newAddOIDC(o *controlOptions) *cobra.Command {
	c := client.OIDC{}
	p := providerFlags{}
	cmd := &cobra.Command{
		Use: "oidc NAME", Short: "Let users log in at an OpenID provider", Args: cobra.ExactArgs(1),
		Long: oidcHelp,
		Example: "  pier provider add oidc corp --issuer https://login.example.org --client-id pier --all-groups " +
			"--group-prefix corp-",
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if c.ClientSecret, c.CA, c.Map, err = p.read(cmd); err != nil {
				return err
			}
			return p.save(cmd, o, client.Provider{Name: args[0], OIDC: &c}, "log in with `pier login --oidc %[1]s`")
		},
	}
	f := cmd.Flags()
	f.StringVar(&c.Issuer, "issuer", "", "URL of the issuer")
	f.BoolVar(&c.Insecure, "insecure-http", false,
		"allow an issuer without TLS; an attacker on the network could then log in as any user")
	f.StringVar(&c.ClientID, "client-id", "", "client ID of Pier at the provider")
	f.StringVar(&p.secretFile, "client-secret-file", "",
		"file with the client secret, if the provider needs one; - for standard input")
	f.StringSliceVar(&c.Scopes, "scope", nil,
		"scope to request in addition to openid, such as profile or groups; repeatable")
	f.StringVar(&c.NameClaim, "name-claim", "",
		"claim with the user's name in Pier; users must not be able to change it (default preferred_username)")
	f.BoolVar(&c.IDTokens, "accept-id-tokens", false,
		"accept ID tokens that other programs obtained; unsafe if the issuer also serves CI jobs")
	f.StringVar(&c.GroupsClaim, "groups-claim", "", "claim with the user's groups (default groups)")
	p.add(cmd, &c.All, &c.Prefix)
	return cmd
}

func newTestProvider(o *controlOptions) *cobra.Command {
	t := client.ProviderTest{}
	password := passwordFlags{}
	cmd := &cobra.Command{
		Use: "test NAME --user USER", Short: "Try a login at an LDAP provider and show each step",
		Args: cobra.ExactArgs(1),
		Long: "It shows the user's groups too.\n\n" +
			"Exit code: 0 accepted, 1 refused.",
		Example: "  pier provider test corp --user alice\n  pier provider test corp --user alice --lookup-only",
		RunE: func(cmd *cobra.Command, args []string) error {
			t.Name = args[0]
			if t.User == "" {
				return usageError("add --user with the name to log in with")
			}
			if !t.LookupOnly {
				var err error
				if t.Password, err = password.read(cmd); err != nil {
					return err
				}
			}
			report, err := callAndPrint(cmd, o, client.TestProvider, t, func(w io.Writer, report client.ProviderReport) {
				for _, s := range report.Steps {
					fmt.Fprintln(w, s)
				}
				if report.OK {
					fmt.Fprintf(w, "yes: %s, groups: %s\n", report.Name, strings.Join(report.Groups, " "))
				}
			})
			return exitUnless(report.OK, 1, err)
		},
	}
	cmd.Flags().StringVar(&t.User, "user", "", "name to log in with")
	cmd.Flags().BoolVar(&t.LookupOnly, "lookup-only", false, "search for the user without checking a password")
	password.add(cmd)
	return cmd
}
