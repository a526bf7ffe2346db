package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

func newPolicyRun(s *controlOptions) *cobra.Command {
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

	return s.asksAbout(retentionRun, cmd)
}

// retentionRun describes `pier policy run`.
func retentionRun(s *controlOptions, _ []string) (effect, error) {
	forecast, err := callAPI(s, client.TestPolicy, client.PolicyTest{Policy: client.Policy{Pattern: pattern.All}})
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Status == http.StatusForbidden {
		return effect{}, errors.New("only administrators can start a run; retention policies also run every hour, " +
			"and `pier policy test PATTERN` shows an owner what they will delete")
	}
	if err != nil {
		return effect{}, err
	}

	run := effect{summary: fmt.Sprintf("%d of %s would be deleted", forecast.Deletes, counted(forecast.Tags, "tag"))}
	for _, result := range forecast.Results {
		if !result.Keep {
			run.details = append(run.details, result.Repository+":"+result.Tag)
		}
	}

	if forecast.Incomplete {
		run.summary += "; not all tags were evaluated, so there may be more"
	}
	if forecast.Deletes > 0 || forecast.Incomplete {
		run.question = "Move them to the trash?"
	}

	return run, nil
}

func runPolicies(s *controlOptions) error {
	result, err := runPoliciesInSteps(s)
	if err != nil {
		return err
	}

	err = s.print(result, func(w io.Writer) {
		fmt.Fprintf(w, "moved %s to the trash\n", counted(result.Deleted, "tag"))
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
func runPoliciesInSteps(s *controlOptions) (client.PolicyRun, error) {
	bar := newProgress(s.cmd)
	defer bar.clear()

	var total client.PolicyRun
	request := client.PolicyRunRequest{Stepwise: true}

	for {
		step, err := callAPI(s, client.RunPolicies, request)
		if err != nil && total.Deleted > 0 {
			bar.clear()
			s.warn("stopped after moving at least " + counted(total.Deleted, "tag") + " to the trash; run the command again")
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
		bar.update(0, unknownTotal, "moved "+counted(total.Deleted, "tag")+" to the trash so far")
	}
}
