package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestConfirmationWithoutATerminal(t *testing.T) {
	loss := effect{details: slices.Repeat([]string{"a:1"}, maxPromptDetails+3), summary: "gone", question: "Sure?"}

	for name, test := range map[string]struct {
		flags    confirmation
		effect   effect
		proceeds bool
		code     int
		printed  string
	}{
		"unconfirmed":   {effect: loss, code: exitUsage, printed: "and 3 more, which --dry-run lists\ngone\n"},
		"confirmed":     {flags: confirmation{yes: true}, effect: loss, proceeds: true},
		"dry run":       {flags: confirmation{yes: true, dryRun: true}, effect: loss, printed: "a:1\ngone\n"},
		"harmless":      {effect: effect{summary: "fine"}, proceeds: true},
		"harmless, dry": {flags: confirmation{dryRun: true}, effect: effect{summary: "fine"}, printed: "fine\n"},
		"for scripts":   {effect: effect{question: "Sure?", onlyAtTerminal: true}, proceeds: true},
	} {
		var out bytes.Buffer
		cmd := &cobra.Command{}
		cmd.SetIn(strings.NewReader("y\n"))
		cmd.SetOut(&out)
		cmd.SetErr(&out)

		s := &controlOptions{output: output{cmd: cmd}, confirmation: test.flags}
		proceeds, err := s.confirm(test.effect)
		code, _ := exitStatus(t.Context(), err)

		if proceeds != test.proceeds || code != test.code || !strings.HasSuffix(out.String(), test.printed) {
			t.Errorf("%s: got %t and the exit code %d after %q", name, proceeds, code, out.String())
		}
	}
}
