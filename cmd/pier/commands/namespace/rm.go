package namespace

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
	return s.AsksAbout(namespaceRemoval, &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a namespace with its credentials and rules",
		Long: "The command removes the grants, trust rules, robots, webhooks, policies and signers within NAME/**,\n" +
			"including those of nested namespaces. It refuses while repositories remain, even in the trash. If it is\n" +
			"interrupted, run it again.",
		Example: "  pier namespace rm payments --dry-run",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RemoveNamespace, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the namespace " + args[0]
		}),
	})
}

func namespaceRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	entries, err := s.Call(client.PreviewNamespaceRemoval, client.NameRequest{Name: args[0]})

	changes := cli.Removes("namespace", args[0])
	for _, entry := range entries {
		changes = append(changes, cli.Removes(splitEntry(entry))...)
	}

	return cli.Effect{
		Details:  entries,
		Summary:  "the namespace " + args[0] + " would be removed with these entries, and any in-use lists of its robots",
		Question: cli.AskToRemove,
		Changes:  changes,
	}, err
}

// splitEntry takes apart an entry of the node's preview, such as "robot shop-ci".
func splitEntry(entry string) (kind, name string) {
	for _, kind := range []string{"trust rule", "allowlist entry"} {
		if name, ok := strings.CutPrefix(entry, kind+" "); ok {
			return kind, name
		}
	}

	// The node quotes the pattern of a grant for a shell.
	kind, name, _ = strings.Cut(strings.ReplaceAll(entry, "'", ""), " ")
	return kind, name
}
