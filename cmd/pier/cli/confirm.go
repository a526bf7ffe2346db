package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// MaxPromptDetails is the number of details that precede a question. A dry run prints all of them.
const MaxPromptDetails = 20

// These are the usual questions about an irreversible change.
const (
	AskToRemove   = "Remove it? This can't be undone."
	AskToContinue = "Continue? This can't be undone."
)

// confirmation holds the flags of a command that deletes or blocks existing images, or that can't be undone.
type confirmation struct {
	yes    bool
	DryRun bool
}

// Effect describes what a command is about to do.
type Effect struct {
	// Details lists what is affected, one item per line.
	Details []string
	// Summary states the effect in the conditional, such as "3 tags would be deleted".
	Summary string
	// Question follows the summary, such as "Delete them?". It is empty if the change is harmless, and the command then
	// proceeds without asking.
	Question string
	// OnlyAtTerminal lets a script proceed without --yes.
	OnlyAtTerminal bool

	// Changes states the effect as data, for a dry run with -o json.
	Changes []Change
	// Incomplete is true if the command may affect more than Changes lists.
	Incomplete bool
	// Refused is true if the node is known to refuse the command.
	Refused bool
	// Preview replaces everything else in the JSON of a dry run, if it isn't nil.
	Preview any
}

// AsksFirst adds --yes and --dry-run to cmd, and returns cmd. The command must call Confirm before it changes anything.
func (s *Session) AsksFirst(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVarP(&s.yes, "yes", "y", false, "don't ask for confirmation")
	cmd.Flags().BoolVar(&s.DryRun, "dry-run", false, "show the effect without changing anything")

	return cmd
}

// DescribeFunc looks up the effect that a command would have with the given arguments.
type DescribeFunc func(s *Session, args []string) (Effect, error)

// AsksAbout is like AsksFirst, but also has the effect confirmed before cmd runs.
func (s *Session) AsksAbout(describe DescribeFunc, cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		lookUp := func() (Effect, error) { return describe(s, args) }
		if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
			return err
		}

		return run(cmd, args)
	}

	return s.AsksFirst(cmd)
}

// LookUpAndConfirm is like Confirm, for an effect that takes requests to find out. With --yes, it makes none.
func (s *Session) LookUpAndConfirm(lookUp func() (Effect, error)) (proceed bool, err error) {
	if s.Confirmed() {
		return true, nil
	}

	e, err := lookUp()
	if err != nil {
		return false, err
	}

	return s.Confirm(e)
}

// FindListed returns the named entry of a list in the admin API. noun says what the list contains.
func (s *Session) FindListed[In, T any](
	list client.Call[In, []T], noun, name string, nameOf func(T) string,
) (T, error) {
	var everything In
	var none T

	entries, err := s.Call(list, everything)
	if err != nil {
		return none, err
	}

	for _, entry := range entries {
		if nameOf(entry) == name {
			return entry, nil
		}
	}

	return none, NotListed(s.Cmd, noun, name)
}

// NotListed returns the error for an unknown name, which refers to the ls command next to cmd.
func NotListed(cmd *cobra.Command, noun, name string) error {
	return NoSuchName("no such %s: %s; `%s ls` lists them", noun, name, cmd.Parent().CommandPath())
}

// Confirmed reports whether Confirm will proceed without showing the effect, so that a command needn't look it up.
func (s *Session) Confirmed() bool { return s.yes && !s.DryRun }

// Confirm shows an effect and the registry, and reports whether the command may proceed. If it may not, the command
// returns the error, which is nil after a dry run. Without a terminal to ask at, --yes is required.
func (s *Session) Confirm(e Effect) (proceed bool, err error) {
	if s.DryRun {
		return false, s.ShowEffect(e)
	}
	if s.yes || e.Question == "" {
		return true, nil
	}

	in, ok := Terminal(s.Cmd)
	if !ok && e.OnlyAtTerminal {
		return true, nil
	}

	fmt.Fprintln(s.Cmd.ErrOrStderr(), e.text(MaxPromptDetails))
	s.printRegistry()
	if !ok {
		return false, UsageError("%s Add --yes to confirm", e.Question)
	}

	answer, err := Ask(s.Cmd, in, e.Question+" [y/N] ")
	if err != nil {
		return false, err
	}
	if !strings.HasPrefix(strings.ToLower(answer), "y") {
		return false, errors.New("canceled; nothing was changed")
	}

	return true, nil
}

// printRegistry tells the user which registry the command acts on, since a saved login may have chosen it.
func (s *Session) printRegistry() {
	fmt.Fprintln(s.Cmd.ErrOrStderr(), "Registry:", cmp.Or(s.Server, "this machine's node in "+AbsolutePath(s.DataDir)))
}

// ShowEffect prints the result of a dry run.
func (s *Session) ShowEffect(e Effect) error {
	return s.Show(e.asJSON(), "%s", e.text(len(e.Details)))
}

// text returns up to limit details, followed by the summary.
func (e Effect) text(limit int) string {
	var text strings.Builder
	for _, line := range e.Details[:min(limit, len(e.Details))] {
		fmt.Fprintln(&text, line)
	}
	if omitted := len(e.Details) - limit; omitted > 0 {
		fmt.Fprintf(&text, "and %d more, which --dry-run lists\n", omitted)
	}

	return text.String() + e.Summary
}
