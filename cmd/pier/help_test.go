package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/serve"
)

func TestFirstHelpPageFitsOneScreen(t *testing.T) {
	page, err := runInTerminal("--help")
	if err != nil {
		t.Fatal(err)
	}

	lines := strings.Count(page, "\n")
	commands := len(regexp.MustCompile(`(?m)^  [a-z-]+  `).FindAllString(page, -1))
	if lines > 55 || commands > 30 || commands == 0 {
		t.Errorf("the page has %d lines and %d commands, want at most 55 and 30:\n%s", lines, commands, page)
	}
}

func TestHelpMarksWhatIsProvisional(t *testing.T) {
	for command, want := range map[string]string{
		"access inventory": "This command is provisional",
		"dev":              "--demo is provisional",
		"import":           "--translate is provisional",
	} {
		if _, page, _ := runCommandLine(t, command+" --help"); !strings.Contains(page, want) {
			t.Errorf("the help of `pier %s` lacks %q:\n%s", command, want, page)
		}
	}
}

func TestEveryHelpPageFitsTheTerminalAndKeepsItsWords(t *testing.T) {
	wordsOf := func(text string) []string { return strings.Fields(strings.ReplaceAll(text, "\\\n", "")) }

	root := newRoot()
	root.InitDefaultCompletionCmd()

	for _, cmd := range commandsBelow(root) {
		page, err := runInTerminal(append(strings.Fields(cmd.CommandPath())[1:], "--help")...)
		if err != nil {
			t.Fatal(err)
		}

		for line := range strings.SplitSeq(page, "\n") {
			if utf8.RuneCountInString(line) > terminalWidth {
				t.Errorf("the help of `%s` has a line that is too long: %s", cmd.CommandPath(), line)
			}
		}

		cmd.InitDefaultHelpFlag()
		if !slices.Equal(wordsOf(page), wordsOf(cmd.Long+" "+unwrappedUsage(cmd))) {
			t.Errorf("wrapping has changed the words in the help of `%s`:\n%s", cmd.CommandPath(), page)
		}
	}
}

// unwrappedUsage returns what cobra and pflag would print after a command's description.
func unwrappedUsage(cmd *cobra.Command) string {
	if cmd.CommandPath() != "pier serve" {
		return strings.ReplaceAll(cmd.UsageString(), "[=true|false]", "")
	}

	parts := []string{"Usage:", cmd.UseLine(), "Examples:", cmd.Example}
	for _, section := range serve.FlagSections(cmd) {
		parts = append(parts, section.Title+":", flagUsages(section.Flags))
	}
	return strings.Join(parts, "\n")
}

func TestWrapKeepsTheShapeOfItemsAndCommands(t *testing.T) {
	const text = `A paragraph that was wrapped for a wider terminal
is filled again.

Items:
  SIZE  The size of all layers, including shared
        ones.
  1. Stop the nodes, and wait until they are down.
  --a-flag-with-a-long-name string   its meaning
  pier repo set app --description 'A small shop'
`
	const want = `A paragraph that was wrapped for a wider
terminal is filled again.

Items:
  SIZE  The size of all layers,
        including shared ones.
  1. Stop the nodes, and wait until they
     are down.
  --a-flag-with-a-long-name string
          its meaning
  pier repo set app \
      --description 'A small shop'
`

	if got := cli.Wrap(text, 40); got != want {
		t.Errorf("the wrapped text is\n%s\nwant\n%s", got, want)
	}
}
