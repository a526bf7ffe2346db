package policy

import (
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newTest(s *cli.Session) *cobra.Command {
	rules := &policyFlags{}

	cmd := &cobra.Command{
		Use:   "test PATTERN",
		Short: "Show which tags a policy would delete or block, without setting it",
		Long: "The command previews what `pier policy set` would do with the same flags, taking the existing\n" +
			"policies into account. Without flags, it shows what the existing retention policies will delete\n" +
			"next.\n\n" + policyHelp,
		Example: "  pier policy test 'team/**' --keep-last 10 --keep-tags 'release-*'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return testPolicy(s, args[0], rules)
		},
	}
	rules.add(cmd)

	return cmd
}

func testPolicy(s *cli.Session, pattern string, rules *policyFlags) error {
	request, err := rules.request(s.Cmd, pattern)
	if err != nil {
		return err
	}

	effect, err := previewPolicy(s, client.PolicyTest{Policy: request})
	if err != nil {
		return err
	}

	return printPreview(s, request, effect)
}

// printPreview prints what a request would do to each tag.
func printPreview(s *cli.Session, request client.Policy, effect client.PolicyEffect) error {
	err := s.Print(effect, func(w io.Writer) {
		// When only signatures are at stake, the retention table is left out, because every row would say "keep".
		onlySignatures := len(request.Signers) > 0 && effect.Deletes == 0 && effect.Checked > 0
		if onlySignatures {
			cli.PrintEnded(w, effect.Ended)
		} else {
			printRetention(w, effect)
		}

		printUnsigned(w, effect)

		for _, line := range untaggedExamples(effect.Untagged) {
			fmt.Fprintln(w, line)
		}
		printUntaggedEffect(w, effect, "would")
	})

	warnOfRetention(s.Cmd, effect)
	return err
}

// printRetention prints for each tag whether the retention policy would keep or delete it, and why.
func printRetention(w io.Writer, effect client.PolicyEffect) {
	cli.Header(w, "TAG\tPUSHED\tPULLED\t", "PUSHED", "PULLED")

	for _, result := range effect.Results {
		action := "delete"
		if result.Keep {
			action = "keep"
		}

		cli.Row(w, result.Repository+":"+result.Tag, cli.Ago(result.Pushed), cli.Ago(result.Pulled),
			action+": "+result.Reason)
	}

	if omitted := effect.Tags - len(effect.Results); omitted > 0 {
		fmt.Fprintf(w, "and %s, counted but not listed\n", cli.Counted(omitted, "more tag"))
	}

	cli.PrintEnded(w, effect.Ended)
	fmt.Fprintf(w, "%s would be deleted\n", describeDeletions(effect))
}

// describeDeletions says how many tags the retention policy deletes, as in "3 of 12 tags".
func describeDeletions(effect client.PolicyEffect) string {
	return ofTags(effect.Deletes, effect.Tags, effect.Incomplete)
}

// ofTags returns a phrase such as "3 of 12 tags". incomplete means that the node didn't examine all tags.
func ofTags(n, tags int, incomplete bool) string {
	of := "of"
	if incomplete {
		of = "of the first"
	}

	return fmt.Sprintf("%s %s %s", humanize.Comma(int64(n)), of, cli.Counted(tags, "tag"))
}

// warnOfRetention warns of the rules that can never delete a tag, and wherever a rule deletes a higher version but
// keeps a lower one.
func warnOfRetention(cmd *cobra.Command, effect client.PolicyEffect) {
	for _, rule := range effect.Idle {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", rule)
	}

	for _, i := range effect.Inversions {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the policy deletes %s:%s and keeps the lower version %s; "+
			"--keep-versions N keeps the N highest\n", i.Repository, i.Deleted, i.Kept)
	}
}

// printUnsigned lists the tags that a policy would block because they lack a required signature.
func printUnsigned(w io.Writer, e client.PolicyEffect) {
	if e.Checked == 0 {
		return
	}
	fmt.Fprintf(w, "%s could not be pulled\n", ofTags(e.Blocks, e.Checked, e.Incomplete))
	for _, t := range e.Unsigned {
		fmt.Fprintf(w, "  %s:%s %s", t.Repository, t.Tag, cli.SignedBy(t.Verification))
		if len(t.Signers) > 0 {
			fmt.Fprintf(w, ", but not by %s", strings.Join(t.Missing, " and "))
		}
		fmt.Fprintln(w)
	}
}
