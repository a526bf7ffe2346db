package robot

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

const trustHelp = "CI systems such as GitHub Actions and GitLab give each job an OpenID Connect ID token that\n" +
	"identifies the job's project. With a trust rule, a job needs no stored secret, because it can\n" +
	"use that token as a robot's password:\n\n" +
	"  echo \"$ID_TOKEN\" | docker login -u ci --password-stdin registry.lan:5000\n\n" +
	"All claims of a rule must match. In a pattern, * matches any text up to the next / or :. A * at the\n" +
	"end matches all remaining text. A claim that is a list matches if one of its entries matches. Nested\n" +
	"claims are not supported.\n\n" +
	"Public issuers such as GitHub and GitLab.com issue tokens to anyone's project, so always\n" +
	"restrict the rule to your project with the repository or project_path claim. The first job\n" +
	"that logs in binds the rule to that project's permanent ID. --replace resets this binding."

func newTrust(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "trust",
		Short: "Let CI jobs log in with their ID tokens",
		Long:  trustHelp,
		Example: "  pier robot trust add ci --issuer https://gitlab.com --audience registry.lan \\\n" +
			"    --claim project_path=team/app\n" +
			"  pier robot trust ls",
	}

	return cli.Group(cmd, newAddTrust(s), newTestTrust(s), newListTrust(s), newRemoveTrust(s))
}

func newListTrust(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the trust rules",
		Long: "The OVERRIDES column shows whether a rule has its own keys or CA, or allows plain HTTP. Only\n" +
			"administrators can add or change such a rule. `pier access inventory` shows the fingerprints.",
		Example: "  pier robot trust ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListTrustRules, printTrustRules),
	}
}

func printTrustRules(w io.Writer, rules []client.TrustRule) {
	cli.Header(w, "NAME\tROBOT\tISSUER\tAUDIENCE\tCLAIMS\tOVERRIDES", "ISSUER", "AUDIENCE")
	for _, r := range rules {
		claims := cmp.Or(strings.Join(r.Claims, " "), "(any job)")
		overrides := cmp.Or(r.Overrides(), "-")
		cli.Row(w, r.Name, r.Robot, r.Issuer, r.Audience, claims, overrides)
	}
}

func newRemoveTrust(s *cli.Session) *cobra.Command {
	return s.AsksAbout(trustRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a trust rule and log out the jobs that used it",
		Example: "  pier robot trust rm ci",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RemoveTrustRule, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the trust rule " + args[0]
		}),
	})
}

func newAddTrust(s *cli.Session) *cobra.Command {
	var request client.TrustRequest

	cmd := &cobra.Command{
		Use:   "add NAME --issuer URL --audience AUDIENCE --claim CLAIM=PATTERN…",
		Short: "Add a trust rule",
		Long:  trustHelp,
		Example: "  pier robot add ci --no-secret --grant push:team/app\n" +
			"  pier robot trust add ci --issuer https://token.actions.githubusercontent.com --audience registry.lan " +
			"--claim repository=team/app\n" +
			"  pier robot trust add ci-main --robot ci --issuer https://gitlab.lan --ca gitlab-ca.crt --audience " +
			"registry.lan \\\n" +
			"    --claim project_path=team/app --claim ref=main --claim ref_type=branch --claim ref_protected=true",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Rule.Name = args[0]
			return addTrustRule(s, request)
		},
	}
	cli.AddSettings(cmd, request.Settings())

	return cmd
}

func addTrustRule(s *cli.Session, request client.TrustRequest) error {
	request.Rule.Robot = cmp.Or(request.Rule.Robot, request.Rule.Name)
	if _, err := s.Call(client.AddTrustRule, request); err != nil {
		return err
	}

	return s.Show(request.Rule, "jobs of %s can log in as %s", request.Rule.Issuer, request.Rule.Robot)
}

func newTestTrust(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "test",
		Short: "Show which trust rules accept an ID token",
		Long: "The command reads the token from standard input.\n\n" +
			"The exit code is 0 if a rule accepts the token, and 3 if none does.",
		Example: "  pier robot trust test < token.jwt",
		Args:    cobra.NoArgs,
		RunE:    s.Bind(testTrustRules),
	}
}

func testTrustRules(s *cli.Session, _ []string) error {
	token, err := cli.ReadSecret(s.Cmd, "-")
	if err != nil {
		return err
	}

	request := client.TrustTest{Token: strings.TrimSpace(token)}
	results, err := s.CallAndPrint(client.TestTrustRules, request, printTrustResults)

	accepted := slices.ContainsFunc(results, func(result client.TrustResult) bool { return result.Admits })
	return cli.ExitUnless(accepted, cli.ExitNo, err)
}

func printTrustResults(w io.Writer, results []client.TrustResult) {
	for _, result := range results {
		if result.Admits {
			fmt.Fprintf(w, "%s: yes, as %s\n", result.Rule, result.Robot)
		} else {
			fmt.Fprintf(w, "%s: no: %s\n", result.Rule, result.Reason)
		}
	}
}

func trustRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	rule, err := s.FindListed(client.ListTrustRules, "trust rule", args[0],
		func(r client.TrustRule) string { return r.Name })
	if err != nil {
		return cli.Effect{}, err
	}

	return cli.Effect{
		Summary: fmt.Sprintf("the trust rule %s would be removed, and its jobs from %s would be locked out",
			rule.Name, rule.Issuer),
		Question: cli.AskToRemove,
		Changes:  cli.Removes("trust rule", rule.Name),
	}, nil
}
