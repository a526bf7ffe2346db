package images

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

// NewRepo returns the `pier repo` command.
func NewRepo() *cobra.Command {
	s := &cli.Session{}

	return s.Group("repo", "List, describe, rename and delete repositories",
		"  pier repo ls 'team/**'\n  pier repo rm team/old",
		newRepoList(s), newRepoRemove(s), newRepoRename(s), newRepoSet(s), newRepoReadme(s))
}

func newRepoRename(s *cli.Session) *cobra.Command {
	return s.AsksAbout(renaming, &cobra.Command{
		Use:   "mv REPOSITORY NEW-NAME",
		Short: "Rename a repository",
		Long: "The repository keeps its images, its tags and their history. Grants and policies don't move with it:\n" +
			"afterwards, those that match the new name apply. The command prints the rules that change and who\n" +
			"gains access, and asks before it makes the images public.",
		Example: "  pier repo mv team/app apps/app",
		Args:    cobra.ExactArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			request := client.RepositoryRequest{Repository: args[0], To: args[1]}
			outcome := request.Repository + " is " + request.To + " now"
			_, err := cli.CallAndPrint(s, client.RenameRepository, request, func(w io.Writer, change client.RuleChange) {
				printRenamed(w, outcome, change)
				if !change.NewReaders.IsZero() {
					fmt.Fprintln(w, change.NewReaders.Describe(request.To))
				}
			})
			return err
		},
	})
}

// renaming describes `pier repo mv`, which asks only if images are in use or immutable, or if the new name could
// publish, delete or block them.
func renaming(s *cli.Session, args []string) (cli.Effect, error) {
	request := client.RepositoryRequest{Repository: args[0], To: args[1]}
	change, err := request.PreviewRename(func(name client.ListRequest) ([]client.Policy, error) {
		return cli.Call(s, client.ExplainPolicy, name)
	})
	if cli.IsPermanent(err) && !s.DryRun {
		return cli.Effect{}, nil // The rename itself says best which permission is missing, or which name is invalid.
	}
	if err != nil {
		return cli.Effect{}, err
	}

	repo, err := findRepository(s, request.Repository)
	if err != nil {
		return cli.Effect{}, err
	}

	change.NewReaders, err = s.PreviewReaders(client.ReadersRequest{Repository: request.To, From: repo.Name})
	if err != nil {
		return cli.Effect{}, err
	}

	planned := cli.Effect{Summary: repo.Name + " would be renamed to " + request.To, Preview: change}
	if !change.NewReaders.IsZero() {
		planned.Details = []string{change.NewReaders.Describe(request.To)}
	}
	for _, rule := range change.Ended {
		planned.Details = append(planned.Details, fmt.Sprintf("would no longer apply: %s (from %s)", rule, rule.Source()))
	}
	for _, rule := range change.Began {
		planned.Details = append(planned.Details, fmt.Sprintf("would apply: %s (from %s)", rule, rule.Source()))
	}

	affected := impact{session: s}
	preview, err := affected.add(client.PreviewRequest{Repository: repo.Name})
	if err != nil {
		return cli.Effect{}, err
	}

	hasRiskyRules := change.MayDelete() || change.MayBlock()
	if hasRiskyRules {
		planned.Summary += ", where policies could delete or block its " + cli.Counted(int(repo.Tags), "tag")
	}
	if hasRiskyRules || preview.NeedsWarning() {
		planned.Question = "Rename it?"
		planned.OnlyAtTerminal = !hasRiskyRules
	}
	if change.NewReaders.IsPublic() {
		planned.Question = cli.AskToPublish
		planned.OnlyAtTerminal = false
	}

	planned.Summary = affected.summary(planned.Summary)

	return planned, nil
}

// printRenamed prints a line, followed by the policy rules that stop or start applying because of a repository's new
// name.
func printRenamed(w io.Writer, line string, change client.RuleChange) {
	fmt.Fprintln(w, line)
	printEnded(w, change.Ended)
	for _, r := range change.Began {
		fmt.Fprintf(w, "now applies: %s (from %s)\n", r, r.Source())
	}
}

// repoOrders holds the comparison function for each value of `pier repo ls --sort`.
var repoOrders = map[string]func(a, b client.Repository) int{
	"name":   func(a, b client.Repository) int { return cmp.Compare(a.Name, b.Name) },
	"size":   func(a, b client.Repository) int { return cmp.Compare(b.Bytes, a.Bytes) },
	"tags":   func(a, b client.Repository) int { return cmp.Compare(imageTags(b), imageTags(a)) },
	"pushed": func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) },
	"pulled": func(a, b client.Repository) int { return b.Pulled.Compare(a.Pulled) },
}

func newRepoList(s *cli.Session) *cobra.Command {
	var order string

	cmd := &cobra.Command{
		Use:     "ls [PATTERN]",
		Short:   "List repositories",
		Example: "  pier repo ls --sort pushed\n  pier repo ls 'team/**' -o json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return listRepositories(s, cli.OptionalArg(args), order)
		},
	}
	cmd.Flags().StringVar(&order, "sort", "name", "sort by name, size, tags, pushed or pulled")
	cli.CompleteFlag(cmd, "sort", "name", "size", "tags", "pushed", "pulled")

	return cmd
}

func listRepositories(s *cli.Session, text, order string) error {
	compare, ok := repoOrders[order]
	if !ok {
		return cli.UsageError("--sort %s: want name, size, tags, pushed or pulled", order)
	}

	repos, err := s.BrowseRepositories(text, false)
	if err != nil {
		return err
	}

	slices.SortStableFunc(repos, compare)

	return s.Print(repos, func(w io.Writer) {
		cli.Header(w, "REPOSITORY\tTAGS\tSIZE\tPUSHED\tPULLED\tDESCRIPTION?", "PUSHED", "PULLED", "DESCRIPTION")
		for _, r := range repos {
			cli.Row(w, r.Name, imageTags(r), cli.FormatSize(r.Bytes), cli.Ago(r.Pushed), cli.Ago(r.Pulled), r.Description)
		}
	})
}

// imageTags returns the number of a repository's tags without those of attachments, as the web UI counts them.
func imageTags(r client.Repository) uint64 { return r.Tags - r.AttachmentTags }

func newRepoRemove(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "rm REPOSITORY",
		Short:   "Delete a repository with all its images",
		Example: "  pier repo rm team/old",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return deleteRepository(s, args[0])
		},
	}
	s.AsksFirst(cmd)

	return cmd
}

func deleteRepository(s *cli.Session, name string) error {
	if !pattern.Pattern(name).IsLiteral() {
		return cli.UsageError("%q is a pattern; name the one repository that you want to delete", name)
	}

	repo, err := findRepository(s, name)
	if err != nil {
		return err
	}

	undo, err := s.UndoPeriod(repo.Name)
	if err != nil {
		return err
	}

	affected := impact{session: s}
	if _, err := affected.add(client.PreviewRequest{Repository: repo.Name}); err != nil {
		return err
	}

	summary := fmt.Sprintf("%s would be deleted with %s and %s, and can be restored for %s",
		repo.Name, cli.Counted(int(repo.Tags), "tag"), cli.FormatSize(repo.Bytes), undo)
	planned := cli.Effect{Summary: affected.summary(summary), Question: "Delete the repository?"}
	if proceed, err := s.Confirm(planned); !proceed {
		return err
	}

	request := client.RepositoryRequest{Repository: repo.Name}
	outcome := fmt.Sprintf("deleted %s; undo with `pier trash restore %s` within %s", repo.Name, repo.Name, undo)
	_, err = cli.CallAndPrint(s, client.DeleteRepository, request, cli.PrintLine(outcome))
	return err
}

// findRepository returns the repository with the given name, which must not be a pattern.
func findRepository(s *cli.Session, name string) (client.Repository, error) {
	repos, err := s.Repositories(name, false)
	if err != nil {
		return client.Repository{}, err
	}
	if len(repos) != 1 {
		return client.Repository{}, fmt.Errorf("there is no repository %s; `pier repo ls` lists the repositories", name)
	}

	return repos[0], nil
}
