package repo

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRename(s *cli.Session) *cobra.Command {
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
			_, err := s.CallAndPrint(client.RenameRepository, request, func(w io.Writer, change client.RuleChange) {
				cli.PrintRenamed(w, outcome, change)
				if !change.NewReaders.IsZero() {
					fmt.Fprintln(w, change.NewReaders.Describe(request.To))
				}
			})
			return err
		},
	})
}

// plannedRename is the JSON output of a dry run.
type plannedRename struct {
	client.RepositoryRequest
	client.RuleChange
}

// renaming describes `pier repo mv`, which asks only if images are in use or immutable, or if the new name could
// publish, delete or block them.
func renaming(s *cli.Session, args []string) (cli.Effect, error) {
	request := client.RepositoryRequest{Repository: args[0], To: args[1]}
	change, err := request.PreviewRename(func(name client.AppliedPoliciesRequest) ([]client.Policy, error) {
		return s.Call(client.ExplainPolicy, name)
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

	change.UntaggedLimit, err = request.PreviewUntaggedLimit(s.ExplainUntagged)
	if err != nil {
		return cli.Effect{}, err
	}

	planned := cli.Effect{
		Summary: repo.Name + " would be renamed to " + request.To,
		Preview: plannedRename{RepositoryRequest: request, RuleChange: change},
	}
	if !change.NewReaders.IsZero() {
		planned.Details = []string{change.NewReaders.Describe(request.To)}
	}
	for _, rule := range change.Ended {
		planned.Details = append(planned.Details, fmt.Sprintf("would no longer apply: %s (from %s)", rule, rule.Source()))
	}
	for _, rule := range change.Began {
		planned.Details = append(planned.Details, fmt.Sprintf("would apply: %s (from %s)", rule, rule.Source()))
	}

	affected := cli.Impact{Session: s}
	preview, err := affected.Add(client.PreviewRequest{Repository: repo.Name})
	if err != nil {
		return cli.Effect{}, err
	}

	hasRiskyRules := change.MayDelete() || change.MayBlock()
	if hasRiskyRules {
		planned.Summary += ", where policies could delete or block its " + cli.Counted(int(repo.Tags), "tag")
	}
	if change.UntaggedLimit != "" {
		hasRiskyRules = true
		planned.Details = append(planned.Details, cli.DescribeUntaggedLimit(request.To, change.UntaggedLimit))
	}
	if hasRiskyRules || preview.NeedsWarning() {
		planned.Question = "Rename it?"
		planned.OnlyAtTerminal = !hasRiskyRules
	}
	if change.NewReaders.IsPublic() {
		planned.Question = cli.AskToPublish
		planned.OnlyAtTerminal = false
	}

	planned.Summary = affected.Summary(planned.Summary)

	return planned, nil
}
