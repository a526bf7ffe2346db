package cli

import (
	"fmt"
	"io"
	"slices"

	"pier/api/client"
)

// HasProblem reports whether any finding is worse than a warning.
func HasProblem(found []client.Finding) bool {
	return slices.ContainsFunc(found, func(f client.Finding) bool { return f.Level == client.LevelProblem })
}

// PrintFindings prints the problems and warnings with their remedies, followed by a summary. With all, it also prints
// the checks that passed.
func PrintFindings(w io.Writer, findings []client.Finding, all bool) {
	count := map[string]int{}
	for _, f := range findings {
		count[f.Level]++
	}

	for _, f := range client.MergeFindings(findings) {
		if f.Level == client.LevelOK && !all {
			continue
		}

		Row(w, f.Node, f.Check, State(f.Level), f.Message)
		if f.Remedy != "" {
			Row(w, "", "", "", "  "+f.Remedy)
		}
	}

	fmt.Fprintf(w, "%s, %s, %s\n",
		Counted(len(findings), "check"),
		Counted(count[client.LevelProblem], "problem"),
		Counted(count[client.LevelWarning], "warning"))
}
