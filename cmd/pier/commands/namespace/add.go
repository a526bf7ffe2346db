package namespace

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

func newAdd(s *cli.Session) *cobra.Command {
	var request client.NamespaceRequest

	cmd := &cobra.Command{
		Use:   "add NAME --owner SUBJECT",
		Short: "Give a team its own namespace",
		Long: "The command grants the owner permission on NAME/**, and sets the quota. To change them later, use\n" +
			"`pier access grant` and `pier policy set`.",
		Example: "  pier namespace add payments --owner group:payments --quota 500GiB",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.AddNamespace, func(args []string) (client.NamespaceRequest, string) {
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

	planned := cli.Effect{
		Summary:        "the namespace " + name + " would be added, owned by " + owner,
		OnlyAtTerminal: true,
		Changes:        cli.Adds("namespace", name),
	}

	readers := client.NewReaders{Subjects: []string{owner}}
	for _, repo := range repos {
		if namespace.Contains(repo) {
			planned.Details = append(planned.Details, readers.Describe(repo))
			planned.Changes = append(planned.Changes, cli.Alters("repository", repo)...)
			planned.Question = "Let the owner read, change and delete these images?"
		}
	}

	return planned, nil
}
