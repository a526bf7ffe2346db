package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// maxPromptDetails is the number of details that precede a question. A dry run prints all of them.
const maxPromptDetails = 20

// These are the usual questions about an irreversible change.
const (
	askToRemove   = "Remove it? This can't be undone."
	askToContinue = "Continue? This can't be undone."
)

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
	// onlyAtTerminal lets a script proceed without --yes.
	onlyAtTerminal bool
	// preview is what a dry run prints with -o json. If it is nil, the dry run prints the summary and the details.
	preview any
}

// asksFirst adds --yes and --dry-run to cmd, and returns cmd. The command must call confirm before it changes anything.
func (s *controlOptions) asksFirst(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVarP(&s.yes, "yes", "y", false, "don't ask for confirmation")
	cmd.Flags().BoolVar(&s.dryRun, "dry-run", false, "show the effect without changing anything")

	return cmd
}

// describeFunc looks up the effect that a command would have with the given arguments.
type describeFunc func(s *controlOptions, args []string) (effect, error)

// asksAbout is like asksFirst, but also has the effect confirmed before cmd runs.
func (s *controlOptions) asksAbout(describe describeFunc, cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		lookUp := func() (effect, error) { return describe(s, args) }
		if proceed, err := s.lookUpAndConfirm(lookUp); !proceed {
			return err
		}

		return run(cmd, args)
	}

	return s.asksFirst(cmd)
}

// lookUpAndConfirm is like confirm, for an effect that takes requests to find out. With --yes, it makes none.
func (s *controlOptions) lookUpAndConfirm(lookUp func() (effect, error)) (proceed bool, err error) {
	if s.confirmed() {
		return true, nil
	}

	e, err := lookUp()
	if err != nil {
		return false, err
	}

	return s.confirm(e)
}

// findListed returns the named entry of a list in the admin API. noun says what the list contains.
func findListed[In, T any](
	s *controlOptions, list client.Call[In, []T], noun, name string, nameOf func(T) string,
) (T, error) {
	var everything In
	var none T

	entries, err := callAPI(s, list, everything)
	if err != nil {
		return none, err
	}

	for _, entry := range entries {
		if nameOf(entry) == name {
			return entry, nil
		}
	}

	return none, notListed(s.cmd, noun, name)
}

// notListed returns the error for an unknown name, which refers to the ls command next to cmd.
func notListed(cmd *cobra.Command, noun, name string) error {
	return fmt.Errorf("no such %s: %s; `%s ls` lists them", noun, name, cmd.Parent().CommandPath())
}

// confirmed reports whether confirm will proceed without showing the effect, so that a command needn't look it up.
func (s *controlOptions) confirmed() bool { return s.yes && !s.dryRun }

// confirm shows an effect, and reports whether the command may proceed. If it may not, the command returns the error,
// which is nil after a dry run. Without a terminal to ask at, --yes is required.
func (s *controlOptions) confirm(e effect) (proceed bool, err error) {
	if s.dryRun {
		return false, s.showEffect(e)
	}
	if s.yes || e.question == "" {
		return true, nil
	}

	in, ok := terminal(s.cmd)
	if !ok && e.onlyAtTerminal {
		return true, nil
	}

	fmt.Fprintln(s.cmd.ErrOrStderr(), e.text(maxPromptDetails))
	if !ok {
		return false, usageError("%s Add --yes to confirm", e.question)
	}

	answer, err := ask(s.cmd, in, e.question+" [y/N] ")
	if err != nil {
		return false, err
	}
	if !strings.HasPrefix(strings.ToLower(answer), "y") {
		return false, errors.New("canceled; nothing was changed")
	}

	return true, nil
}

// showEffect prints the result of a dry run.
func (s *controlOptions) showEffect(e effect) error {
	return s.show(e.asJSON(), "%s", e.text(len(e.details)))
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
