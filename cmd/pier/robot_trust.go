package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

const trustHelp = "CI systems such as GitHub Actions and GitLab give each job an ID token (OpenID Connect) that\n" +
	"names the job's project. With a trust rule, jobs need no secret. They use the token as a robot's password:\n\n" +
	"  echo \"$ID_TOKEN\" | docker login -u ci --password-stdin registry.lan:5000\n\n" +
	"All claims of a rule must match. In a pattern, * matches any text up to the next / or :. A * at the\n" +
	"end matches all remaining text. A claim that is a list matches if one of its entries matches. Nested\n" +
	"claims are not supported.\n\n" +
	"Public issuers such as GitHub and GitLab.com give tokens to every project. For them, always name\n" +
	"your project with the claim repository or project_path. The first job binds the rule to that\n" +
	"project's permanent ID, and --replace frees it again."

func newRobotTrust(o *controlOptions) *cobra.Command {
	return group(&cobra.Command{
		Use: "trust", Short: "Let CI jobs log in with their ID tokens",
		Long: trustHelp,
		Example: "  pier robot trust add ci --issuer https://gitlab.com --audience registry.lan \\\n" +
			"    --claim project_path=team/app\n" +
			"  pier robot trust ls",
	}, newAddTrust(o), newTestTrust(o),
		&cobra.Command{
			Use: "ls", Short: "List the trust rules", Args: cobra.NoArgs, Example: "  pier robot trust ls",
			RunE: runQuery(o, client.ListTrustRules, func(w io.Writer, rules []client.TrustRule) {
				fmt.Fprintln(w, "NAME\tROBOT\tISSUER\tAUDIENCE\tCLAIMS")
				for _, r := range rules {
					claims := cmp.Or(strings.Join(r.Claims, " "), "(any job)")
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Name, r.Robot, r.Issuer, r.Audience, claims)
				}
			}),
		},
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a trust rule and end the logins that it allowed", Args: cobra.ExactArgs(1),
			Example: "  pier robot trust rm ci",
			RunE: runAction(o, client.RemoveTrustRule, func(args []string) (client.NameRequest, string) {
				return client.NameRequest{Name: args[0]}, "removed the trust rule " + args[0]
			}),
		},
	)
}

func newAddTrust(o *controlOptions) *cobra.Command {
	var r client.TrustRequest
	ca, keys := "", ""
	cmd := &cobra.Command{
		Use: "add NAME --issuer URL --audience AUDIENCE --claim CLAIM=PATTERN…", Short: "Add a trust rule",
		Args: cobra.ExactArgs(1),
		Long: trustHelp,
		Example: "  pier robot add ci --no-secret --grant push:team/app\n" +
			"  pier robot trust add ci --issuer https://token.actions.githubusercontent.com --audience registry.lan " +
			"--claim repository=team/app\n" +
			"  pier robot trust add ci-main --robot ci --issuer https://gitlab.lan --ca gitlab-ca.crt --audience " +
			"registry.lan \\\n" +
			"    --claim project_path=team/app --claim ref=main --claim ref_type=branch --claim ref_protected=true",
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if r.Rule.CA, err = readCA(ca); err != nil {
				return err
			}
			if r.Rule.Keys, err = readKeySet(keys); err != nil {
				return err
			}
			r.Rule.Name = args[0]
			r.Rule.Robot = cmp.Or(r.Rule.Robot, r.Rule.Name)
			if err := client.AddTrustRule.Run(cmd.Context(), o.client(), r); err != nil {
				return err
			}
			return o.show(cmd, r.Rule, "jobs of %s can log in as %s", r.Rule.Issuer, r.Rule.Robot)
		},
	}
	f := cmd.Flags()
	f.StringVar(&r.Rule.Robot, "robot", "", "robot to log in as (default NAME)")
	f.StringVar(&r.Rule.Issuer, "issuer", "", "URL of the issuer, exactly as in the tokens' iss")
	f.StringVar(&ca, "ca", "", "file with the issuer's CA certificate (PEM), instead of the system's CAs")
	f.StringVar(&keys, "keys", "", "file with the issuer's public keys (JWKS), if the nodes can't ask the issuer")
	f.StringVar(&r.Rule.Audience, "audience", "", "audience that the job requests the token for")
	f.StringArrayVar(&r.Rule.Claims, "claim", nil, "CLAIM=PATTERN that must match; repeatable")
	f.BoolVar(&r.Rule.AnyJob, "any-job", false, "accept every job of the issuer, without --claim")
	f.BoolVar(&r.Rule.Insecure, "insecure-http", false,
		"allow an issuer without TLS; an attacker on the network could then log in")
	f.BoolVar(&r.Replace, "replace", false, "replace an existing rule and end the logins that it allowed")
	return cmd
}

// readKeySet returns the content of the file of --keys, or "" for an empty path.
func readKeySet(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	data, err := os.ReadFile(path)
	if err == nil && len(data) == 0 { // the rule would have no keys, and the nodes would ask the issuer
		err = fmt.Errorf("%s is empty; fill it with `kubectl get --raw /openid/v1/jwks`", path)
	}
	return string(data), err
}

func newTestTrust(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "test", Short: "Show which trust rules accept an ID token", Args: cobra.NoArgs,
		Long: "It reads the token from standard input.\n\n" +
			"Exit code: 0 accepted, 1 not accepted.",
		Example: "  pier robot trust test < token.jwt",
		RunE: func(cmd *cobra.Command, _ []string) error {
			token, err := firstLine(cmd.InOrStdin(), "the token")
			if err != nil {
				return err
			}
			results, err := callAndPrint(cmd, o, client.TestTrustRules, client.TrustTest{Token: strings.TrimSpace(token)},
				func(w io.Writer, results []client.TrustResult) {
					for _, v := range results {
						if v.Admits {
							fmt.Fprintf(w, "%s: yes, as %s\n", v.Rule, v.Robot)
						} else {
							fmt.Fprintf(w, "%s: no: %s\n", v.Rule, v.Reason)
						}
					}
				})
			accepted := slices.ContainsFunc(results, func(v client.TrustResult) bool { return v.Admits })
			return exitUnless(accepted, 1, err)
		},
	}
}
