package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// hangingIndent precedes a description that has too little space beside its label.
const hangingIndent = "          "

var (
	// itemLabel matches what precedes the text of an indented item: a number, a dash, or a term and two spaces.
	itemLabel = regexp.MustCompile(`^ +(\d\. |- |\S.*?  +)`)
	// continuation matches a line break within a command.
	continuation = regexp.MustCompile(` \\\n *`)
	// shellWord matches what must stay on one line of a command: a word with its quotes, or a flag with its value.
	shellWord = regexp.MustCompile(`(-\S+ )?('[^']*'|"[^"]*"|[^\s-])('[^']*'|"[^"]*"|\S)*|\S+`)
)

// Wrap fills a command's description or examples to a width in columns, and never splits a word. Such a text consists
// of paragraphs, indented items with a label, and indented commands.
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
			wrapped.WriteString(wrapCommand(line, width))
			continue
		}

		indent := strings.Repeat(" ", utf8.RuneCountInString(label))
		for line != "" && len(lines) > 0 && lines[0] != "" && indentOf(lines[0]) == indent {
			line += " " + lines[0]
			lines = lines[1:]
		}

		wrapped.WriteString(wrapItem(label, line[len(label):], width))
	}

	return wrapped.String()
}

// wrapCommand continues a long command after a backslash, so that it can still be pasted into a shell.
func wrapCommand(line string, width int) string {
	return fill(indentOf(line), shellWord.FindAllString(line, -1), " \\", "      ", width)
}

// wrapItem fills a text beside its label, or below the label if there is too little space. A paragraph has no label.
func wrapItem(label, text string, width int) string {
	indent := strings.Repeat(" ", utf8.RuneCountInString(label))
	words := strings.Fields(text)

	overflows := func(word string) bool { return len(indent+word) > width }
	isCramped := len(indent) > width/2 || slices.ContainsFunc(words, overflows)
	if isCramped && len(indent) > len(hangingIndent) {
		return strings.TrimRight(label, " ") + "\n" + fill(hangingIndent, words, "", hangingIndent, width)
	}

	return fill(label, words, "", indent, width)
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
