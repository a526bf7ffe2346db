package policy

import (
	"fmt"
	"io"
	"slices"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// printUntaggedRule completes the table of a repository's rules with what they mean for untagged images.
func printUntaggedRule(w io.Writer, applied []client.Policy, rule client.UntaggedRule) {
	source := slices.IndexFunc(applied, func(p client.Policy) bool { return p.KeepUntagged != "" })

	switch {
	case rule.Mirrored:
		fmt.Fprintln(w, "keep-untagged doesn't apply, because the repository is mirrored")
	case source < 0:
		fmt.Fprintf(w, "keep-untagged\t%s\tdefault\n", rule.Period)
	case applied[source].KeepUntagged != rule.Period:
		fmt.Fprintf(w, "untagged images stay for %s, because keep-untagged is never shorter than undo\n", rule.Period)
	}
}

// untaggedExamples returns a line for each example of the images that a change removes earlier.
func untaggedExamples(loss client.UntaggedLoss) []string {
	var lines []string
	for _, image := range loss.Examples {
		when := "later"
		if image.Overdue {
			when = "soon"
		}

		origin := "pushed by digest"
		if image.FormerTag != "" {
			origin = "formerly tagged " + image.FormerTag
		}

		lines = append(lines, fmt.Sprintf("remove %s %s@%s: %s", when, image.Repository, image.Digest, origin))
	}
	return lines
}

// describeUntaggedLoss returns up to two lines that count those images. verb is "would" or "will".
func describeUntaggedLoss(effect client.PolicyEffect, verb string) []string {
	atLeast := ""
	if effect.Incomplete {
		atLeast = "at least "
	}

	var lines []string
	if count := effect.Untagged.Overdue; count > 0 {
		lines = append(lines, fmt.Sprintf("%s%s past the new limit %s be removed for good, usually after a day",
			atLeast, cli.Counted(count, "untagged image"), verb))
	}
	if count := effect.Untagged.Later; count > 0 {
		lines = append(lines, fmt.Sprintf("%s%s %s be removed for good on reaching the new limit",
			atLeast, cli.Counted(count, "untagged image"), verb))
	}
	return lines
}

// printUntaggedEffect says which untagged images a change removes, or that its retention rule leaves them alone.
func printUntaggedEffect(w io.Writer, effect client.PolicyEffect, verb string) {
	for _, line := range describeUntaggedLoss(effect, verb) {
		fmt.Fprintln(w, line)
	}

	if effect.UntaggedStay {
		fmt.Fprintln(w, "replaced images and those pushed by digest stay forever, unless --keep-untagged limits that")
	}
}
