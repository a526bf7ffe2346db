package access

import (
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
	"pier/internal/units"
)

// NewNamespace returns the `pier namespace` command.
func NewNamespace() *cobra.Command {
	s := &cli.Session{}
	return s.Group("namespace", "Manage the namespaces of teams",
		"  pier namespace add payments --owner group:payments\n  pier namespace ls",
		newAddNamespace(s), newListNamespaces(s), newRemoveNamespace(s))
}

func newAddNamespace(s *cli.Session) *cobra.Command {
	var request client.NamespaceRequest

	cmd := &cobra.Command{
		Use:   "add NAME --owner SUBJECT",
		Short: "Give a team its own namespace",
		Long: "The command grants the owner permission on NAME/**, and sets the quota. To change them later, use\n" +
			"`pier access grant` and `pier policy set`.",
		Example: "  pier namespace add payments --owner group:payments --quota 500GiB",
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.AddNamespace, func(args []string) (client.NamespaceRequest, string) {
			request.Name = args[0]
			return request, "added the namespace " + request.Name + ", owned by " + request.Owner
		}),
	}
	cli.AddSettings(cmd, request.Settings())
	_ = cmd.MarkFlagRequired("owner") // This fails only for an unknown flag.

	describe := func(s *cli.Session, args []string) (cli.Effect, error) {
		return namespaceAddition(s, args[0], request.Owner)
	}
	return s.AsksAbout(describe, cmd)
}

// namespaceAddition describes `pier namespace add`, which asks at a terminal before it hands over existing images.
func namespaceAddition(s *cli.Session, name, owner string) (cli.Effect, error) {
	namespace, err := pattern.ParseNamespace(name)
	if err != nil {
		return cli.Effect{}, cli.UsageError("%v", err)
	}

	repos, err := s.Client().RepositoriesWithTrash(s.Context())
	if err != nil {
		return cli.Effect{}, err
	}

	planned := cli.Effect{Summary: "the namespace " + name + " would be added, owned by " + owner, OnlyAtTerminal: true}
	readers := client.NewReaders{Subjects: []string{owner}}
	for _, repo := range repos {
		if namespace.Contains(repo) {
			planned.Details = append(planned.Details, readers.Describe(repo))
			planned.Question = "Let the owner read, change and delete these images?"
		}
	}

	return planned, nil
}

func newListNamespaces(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the namespaces that you manage",
		Example: "  pier namespace ls",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.ListNamespaces, printNamespaces),
	}
}

func printNamespaces(w io.Writer, namespaces []client.Namespace) {
	cli.Header(w, "NAME\tREPOSITORIES\tQUOTA\tOWNERS")
	for _, n := range namespaces {
		quota := "-"
		if n.Quota > 0 {
			quota = units.FormatSize(n.Used) + " of " + units.FormatSize(n.Quota)
		}
		cli.Row(w, n.Name, n.Repositories, quota, cli.NamesOrNone(n.Owners))
	}
}

func newRemoveNamespace(s *cli.Session) *cobra.Command {
	return s.AsksAbout(namespaceRemoval, &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a namespace with its credentials and rules",
		Long: "The command removes the grants, trust rules, robots, webhooks, policies and signers within NAME/**,\n" +
			"including those of nested namespaces. It refuses while repositories remain, even in the trash. If it is\n" +
			"interrupted, run it again.",
		Example: "  pier namespace rm payments --dry-run",
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.RemoveNamespace, func(args []string) (client.NameRequest, string) {
			return client.NameRequest{Name: args[0]}, "removed the namespace " + args[0]
		}),
	})
}

func namespaceRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	entries, err := cli.Call(s, client.PreviewNamespaceRemoval, client.NameRequest{Name: args[0]})
	return cli.Effect{
		Details:  entries,
		Summary:  "the namespace " + args[0] + " would be removed with these entries, and any in-use lists of its robots",
		Question: cli.AskToRemove,
	}, err
}
