package repo

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

func newRemove(s *cli.Session) *cobra.Command {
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

	affected := cli.Impact{Session: s}
	if _, err := affected.Add(client.PreviewRequest{Repository: repo.Name}); err != nil {
		return err
	}

	summary := fmt.Sprintf("%s would be deleted with %s and %s, and can be restored for %s",
		repo.Name, cli.Counted(int(repo.Tags), "tag"), cli.FormatSize(repo.Bytes), undo)
	removal := cli.Change{Action: "remove", Kind: "repository", Name: repo.Name, Tags: &repo.Tags, Bytes: &repo.Bytes}
	planned := cli.Effect{
		Summary:  affected.Summary(summary),
		Question: "Delete the repository?",
		Changes:  []cli.Change{removal},
		Refused:  affected.IsRefused(),
	}
	if proceed, err := s.Confirm(planned); !proceed {
		return err
	}

	request := client.RepositoryName{Repository: repo.Name}
	outcome := fmt.Sprintf("deleted %s; undo with `pier trash restore %s` within %s", repo.Name, repo.Name, undo)
	_, err = s.CallAndPrint(client.DeleteRepository, request, cli.PrintLine(outcome))
	return err
}
