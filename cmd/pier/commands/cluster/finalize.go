package cluster

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newFinalize(s *cli.Session) *cobra.Command {
	return s.AsksAbout(finalization, &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade, so that its new features can be used",
		Long: "Until an upgrade is finalized, you can restart the nodes with the previous version. The cluster\n" +
			"finalizes an upgrade by itself after all nodes have run the new version for seven days, unless\n" +
			"policies or upstreams would become so much stricter that they block pulls. `pier doctor` lists them.",
		Example: "  pier cluster finalize",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.FinalizeUpgrade, cli.PrintLine("the upgrade is finalized")),
	})
}

// finalization describes `pier cluster finalize`. Scripts need no --yes as long as the command only brings forward a
// step that the cluster would take by itself.
func finalization(s *cli.Session, _ []string) (cli.Effect, error) {
	status, err := s.Call(client.GetStatus, client.None{})
	if err != nil || status.Upgrade == nil {
		return cli.Effect{Summary: "no upgrade is waiting to be finalized"}, err
	}

	stricter, err := s.Call(client.ListStricterPolicies, client.None{})
	if err != nil {
		return cli.Effect{}, err
	}

	effect := cli.Effect{
		Summary: "the previous version would no longer open the nodes' data, or restore new backups\n" +
			"backup jobs that still run the previous version would fail, so upgrade their pier command first",
		Question:       cli.AskToContinue,
		OnlyAtTerminal: true,
		Changes:        []cli.Change{{Action: "change", Kind: "command level"}},
	}

	for _, policy := range stricter {
		if policy.Upstream != "" {
			effect.Summary += "\n" + policy.Upstream + " would stop serving the cached repositories that aren't known to be " +
				"public, unless --allow covers them"
			effect.OnlyAtTerminal = false

			for _, name := range policy.Withheld {
				effect.Details = append(effect.Details, name+" could no longer be pulled")
			}
			continue
		}

		effect.Details = append(effect.Details, policy.Pattern+" gains "+strings.Join(policy.Rules, ", "))
		if policy.Blocked != "" {
			effect.Summary += "\nthe policy of " + policy.Pattern + " may then block pulls, such as of " + policy.Blocked
			effect.OnlyAtTerminal = false
		}
	}
	return effect, nil
}
