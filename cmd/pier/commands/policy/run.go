package policy

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

func newRun(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Apply the retention policies now, instead of within an hour",
		Long: "The command deletes the tags that `pier policy test '**'` marks for deletion. They go to the trash,\n" +
			"from which you can restore them. If you interrupt the command, the next hourly run deletes the rest.",
		Example: "  pier policy run",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return runPolicies(s)
		},
	}

	return s.AsksAbout(retentionRun, cmd)
}

// retentionRun describes `pier policy run`.
func retentionRun(s *cli.Session, _ []string) (cli.Effect, error) {
	forecast, err := s.Call(client.TestPolicy, client.PolicyTest{Pattern: pattern.All})
	if client.StatusOf(err) == http.StatusForbidden {
		return cli.Effect{}, errors.New("only administrators can start a run; retention policies also run every hour, " +
			"and `pier policy test PATTERN` shows an owner what they will delete")
	}
	if err != nil {
		return cli.Effect{}, err
	}

	run := cli.Effect{Summary: fmt.Sprintf("%d of %s would be deleted",
		forecast.Deletes, cli.Counted(forecast.Tags, "tag"))}
	for _, result := range forecast.Results {
		if !result.Keep {
			run.Details = append(run.Details, result.Repository+":"+result.Tag)
		}
	}

	run.Changes = cli.Removes("tag", run.Details...)
	run.Incomplete = forecast.Incomplete || len(run.Changes) < forecast.Deletes

	if forecast.Incomplete {
		run.Summary += "; not all tags were evaluated, so there may be more"
	}
	if forecast.Deletes > 0 || forecast.Incomplete {
		run.Question = "Move them to the trash?"
	}

	return run, nil
}

func runPolicies(s *cli.Session) error {
	result, err := runPoliciesInSteps(s)
	if err != nil {
		return err
	}

	err = s.Print(result, func(w io.Writer) {
		fmt.Fprintf(w, "moved %s to the trash\n", cli.Counted(result.Deleted, "tag"))
	})
	if err != nil {
		return err
	}

	if result.Failed > 0 {
		return fmt.Errorf("retention failed in %d of the repositories; the node's log says why", result.Failed)
	}
	return nil
}

// runPoliciesInSteps applies the retention policies in a series of short requests, so that no proxy times out. It shows
// the progress and returns the total.
func runPoliciesInSteps(s *cli.Session) (client.PolicyRun, error) {
	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	var total client.PolicyRun
	request := client.PolicyRunRequest{Stepwise: true}

	for {
		step, err := s.Call(client.RunPolicies, request)
		if err != nil && total.Deleted > 0 {
			bar.Clear()
			s.Warn("stopped after moving at least " + cli.Counted(total.Deleted, "tag") + " to the trash; run the command again")
		}
		if err != nil {
			return total, err
		}

		total.Deleted += step.Deleted
		total.Failed += step.Failed
		if step.Resume == "" {
			return total, nil
		}

		request.Resume = step.Resume
		bar.Update(0, cli.UnknownTotal, "moved "+cli.Counted(total.Deleted, "tag")+" to the trash so far")
	}
}
