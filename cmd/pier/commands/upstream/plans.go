package upstream

import (
	"fmt"
	"io"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

const dryRunHelp = "With --dry-run, the exit code is 3 if the upstream fails, or if some images couldn't be synced."

func excludedText(names []string) string {
	return "the allow list excludes these mirrored repositories, so they can't be pulled (`pier repo rm` deletes them): " +
		strings.Join(names, ", ")
}

func collisionsText(names []string) string {
	return "these repositories were pushed here, so they are not copied: " + strings.Join(names, ", ")
}

// planUpstream implements --dry-run: it prints what a change or a sync would do. The exit code is 3 if the upstream is
// failing, or if some images couldn't be copied.
func planUpstream(s *cli.Session, request client.PlanRequest) error {
	change, err := s.CallAndPrint(client.PlanUpstream, request, printUpstreamPlan)

	isComplete := change.Plan == nil || change.Plan.Complete()
	return cli.ExitUnless(change.Failure == "" && isComplete, cli.ExitNo, err)
}

func printUpstreamPlan(w io.Writer, c client.UpstreamChange) {
	if c.Failure != "" {
		fmt.Fprintf(w, "%s fails: %s\n", c.Name, c.Failure)
	}

	if p := c.Plan; p != nil {
		fmt.Fprintf(w, "would copy %d of %s in %s, %s\n", p.Changed, cli.Counted(p.Tags, "tag"),
			cli.Counted(p.Repositories, "repository"), cli.FormatSize(p.Bytes))
		printSyncProblems(w, *p)
	} else {
		printUpstreamSettings(w, c.Settings)
		if len(c.Collisions) > 0 {
			fmt.Fprintln(w, collisionsText(c.Collisions))
		}
	}
	if len(c.Excluded) > 0 {
		fmt.Fprintln(w, excludedText(c.Excluded))
	}

	fmt.Fprintln(w, "nothing was changed (--dry-run)")
}
