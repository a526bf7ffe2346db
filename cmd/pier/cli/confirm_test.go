package cli

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestDestructiveCommandNeedsYesFlagWithoutTerminal(t *testing.T) {
	loss := Effect{Details: slices.Repeat([]string{"a:1"}, MaxPromptDetails+3), Summary: "gone", Question: "Sure?"}

	for name, test := range map[string]struct {
		flags    confirmation
		effect   Effect
		proceeds bool
		code     int
		printed  string
	}{
		"unconfirmed":   {effect: loss, code: ExitUsage, printed: "3 more, which --dry-run lists\ngone\nRegistry: hub\n"},
		"confirmed":     {flags: confirmation{yes: true}, effect: loss, proceeds: true},
		"dry run":       {flags: confirmation{yes: true, DryRun: true}, effect: loss, printed: "a:1\ngone\n"},
		"harmless":      {effect: Effect{Summary: "fine"}, proceeds: true},
		"harmless, dry": {flags: confirmation{DryRun: true}, effect: Effect{Summary: "fine"}, printed: "fine\n"},
		"for scripts":   {effect: Effect{Question: "Sure?", OnlyAtTerminal: true}, proceeds: true},
	} {
		var out bytes.Buffer
		cmd := &cobra.Command{}
		cmd.SetIn(strings.NewReader("y\n"))
		cmd.SetOut(&out)
		cmd.SetErr(&out)

		s := &Session{Cmd: cmd, confirmation: test.flags, Server: "hub"}
		proceeds, err := s.Confirm(test.effect)
		code, _ := ExitStatus(t.Context(), err)

		if proceeds != test.proceeds || code != test.code || !strings.HasSuffix(out.String(), test.printed) {
			t.Errorf("%s: Confirm = %t with exit code %d and output %q, want %t, %d and the suffix %q",
				name, proceeds, code, out.String(), test.proceeds, test.code, test.printed)
		}
	}
}
