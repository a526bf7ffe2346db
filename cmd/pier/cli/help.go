package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

const (
	// defaultHelpWidth is the width of help that doesn't go to a terminal.
	defaultHelpWidth = 80
	// hangingIndent precedes a description that has too little space beside its label.
	hangingIndent = "          "
)

var (
	// itemLabel matches what precedes the text of an indented item: a number, a dash, or a term and two spaces.
	itemLabel = regexp.MustCompile(`^ +(\d\. |- |\S.*?  +)`)
	// continuation matches a line break within a command.
	continuation = regexp.MustCompile(` \\\n *`)
	// shellWord matches what must stay on one line of a command: a word with its quotes, or a flag with its value.
	shellWord = regexp.MustCompile(`(-\S+ )?('[^']*'|"[^"]*"|[^\s-])('[^']*'|"[^"]*"|\S)*|\S+`)
)

// PrintHelp prints the help of a command, wrapped to the width of the terminal.
func PrintHelp(cmd *cobra.Command, _ []string) {
	out, width := terminalBehind(cmd.OutOrStdout())
	fmt.Fprint(StripEscapes(out), Wrap(cmd.Long+"\n\n"+cmd.UsageString(), cmp.Or(width, defaultHelpWidth)))
}

// Wrap fills the paragraphs and the items of a help text to a width in columns, and never splits a word. An indented
// line that isn't an item is a command, and continues after a backslash, so that it can still be pasted into a shell.
func Wrap(text string, width int) string {
	var wrapped strings.Builder

	// Commands lose their own line breaks. Cobra indents the examples for shell completion with tabs.
	text = continuation.ReplaceAllString(text, " ")
	text = strings.ReplaceAll(text, "\t", "  ")

	lines := strings.Split(strings.Trim(text, "\n"), "\n")
	for len(lines) > 0 {
		line := lines[0]
		lines = lines[1:]

		label := itemLabel.FindString(line)
		if label == "" && indentOf(line) != "" {
			wrapped.WriteString(fill(indentOf(line), shellWord.FindAllString(line, -1), " \\", "      ", width))
			continue
		}

		indent := strings.Repeat(" ", utf8.RuneCountInString(label))
		for line != "" && len(lines) > 0 && lines[0] != "" && indentOf(lines[0]) == indent {
			line += " " + lines[0]
			lines = lines[1:]
		}

		words := strings.Fields(line[len(label):])
		overflows := func(word string) bool { return len(indent+word) > width }
		isCramped := len(indent) > width/2 || slices.ContainsFunc(words, overflows)
		if isCramped && len(indent) > len(hangingIndent) {
			fmt.Fprintln(&wrapped, strings.TrimRight(label, " "))
			label = hangingIndent
			indent = hangingIndent
		}
		wrapped.WriteString(fill(label, words, "", indent, width))
	}

	return wrapped.String()
}

func indentOf(line string) string {
	return strings.TrimSuffix(line, strings.TrimLeft(line, " "))
}

// fill appends words to a line. Where the next word doesn't fit, it adds lineEnd, and starts a new line with indent.
func fill(line string, words []string, lineEnd, indent string, width int) string {
	var filled strings.Builder

	for i, word := range words {
		switch {
		case i == 0:
			line += word
		case utf8.RuneCountInString(line+" "+word+lineEnd) <= width:
			line += " " + word
		default:
			fmt.Fprintln(&filled, line+lineEnd)
			line = indent + word
		}
	}

	return filled.String() + line + "\n"
}
