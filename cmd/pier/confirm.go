package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// maxPromptDetails is the number of details that precede a question. A dry run prints all of them.
const maxPromptDetails = 20

// confirmation holds the flags of a command that deletes or blocks existing images, or that can't be undone.
type confirmation struct {
	yes    bool
	dryRun bool
}

// effect describes what a command is about to do.
type effect struct {
	// details lists what is affected, one item per line.
	details []string
	// summary states the effect in the conditional, such as "3 tags would be deleted".
	summary string
	// question follows the summary, such as "Delete them?". It is empty if the change is harmless, and the command then
	// proceeds without asking.
	question string
	// preview is what a dry run prints with -o json. If it is nil, the dry run prints the summary and the details.
	preview any
}

// asksFirst adds --yes and --dry-run to cmd, and returns cmd. The command must call confirm before it changes anything.
func (o *controlOptions) asksFirst(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVarP(&o.yes, "yes", "y", false, "don't ask for confirmation")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "show the effect without changing anything")

	return cmd
}

// confirmed reports whether confirm will proceed without showing the effect, so that a command needn't look it up.
func (o *controlOptions) confirmed() bool { return o.yes && !o.dryRun }

// confirm shows an effect, and reports whether the command may proceed. If it may not, the command returns the error,
// which is nil after a dry run. Without a terminal to ask at, --yes is required.
func (o *controlOptions) confirm(cmd *cobra.Command, e effect) (proceed bool, err error) {
	if o.dryRun {
		return false, o.show(cmd, e.asJSON(), "%s", e.text(len(e.details)))
	}
	if o.yes || e.question == "" {
		return true, nil
	}

	fmt.Fprintln(cmd.ErrOrStderr(), e.text(maxPromptDetails))

	in, ok := terminal(cmd)
	if !ok {
		return false, usageError("%s Add --yes to confirm", e.question)
	}

	answer, err := ask(cmd, in, e.question+" [y/N] ")
	if err != nil {
		return false, err
	}
	if !strings.HasPrefix(strings.ToLower(answer), "y") {
		return false, errors.New("canceled; nothing was changed")
	}

	return true, nil
}

// text returns up to limit details, followed by the summary.
func (e effect) text(limit int) string {
	var text strings.Builder
	for _, line := range e.details[:min(limit, len(e.details))] {
		fmt.Fprintln(&text, line)
	}
	if omitted := len(e.details) - limit; omitted > 0 {
		fmt.Fprintf(&text, "and %d more, which --dry-run lists\n", omitted)
	}

	return text.String() + e.summary
}

func (e effect) asJSON() any {
	if e.preview != nil {
		return e.preview
	}

	return struct {
		Summary string   `json:"summary"`
		Details []string `json:"details,omitempty"`
	}{e.summary, e.details}
}
