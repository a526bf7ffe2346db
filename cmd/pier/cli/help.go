package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	// defaultHelpWidth is the width of help that doesn't go to a terminal.
	defaultHelpWidth = 80
	// commandNameWidth is the width of the names in a list of commands.
	commandNameWidth = 10
)

// FlagSection is a list of flags under a title in a command's help.
type FlagSection struct {
	Title string
	Flags *pflag.FlagSet
}

// PrintHelp prints the help of a command in cobra's usual layout, with each text wrapped to the width of the terminal.
func PrintHelp(cmd *cobra.Command, _ []string) {
	PrintHelpWithFlags(cmd, []FlagSection{
		{Title: "Flags", Flags: cmd.LocalFlags()},
		{Title: "Global Flags", Flags: cmd.InheritedFlags()},
	})
}

// PrintHelpWithFlags is like PrintHelp, for a command that arranges its flags in sections of its own.
func PrintHelpWithFlags(cmd *cobra.Command, sections []FlagSection) {
	out, width := terminalBehind(cmd.OutOrStdout())
	page := helpPage{out: StripEscapes(out), width: cmp.Or(width, defaultHelpWidth)}

	page.printText(cmd.Long)
	page.printUsage(cmd)

	if len(cmd.Aliases) > 0 {
		page.printTitle("Aliases:")
		page.printCommandLine(cmd.NameAndAliases())
	}
	if cmd.HasExample() {
		page.printTitle("Examples:")
		page.printText(cmd.Example)
	}

	page.printSubcommands(cmd)
	for _, section := range sections {
		page.printFlags(section)
	}

	if cmd.HasAvailableSubCommands() {
		fmt.Fprintln(page.out)
		page.printText(`Use "` + cmd.CommandPath() + ` [command] --help" for more information about a command.`)
	}
}

// helpPage prints the parts of a command's help, wrapped to a width in columns.
type helpPage struct {
	out   io.Writer
	width int
}

func (p helpPage) printText(text string) {
	fmt.Fprint(p.out, Wrap(text, p.width))
}

func (p helpPage) printTitle(title string) {
	fmt.Fprintf(p.out, "\n%s\n", title)
}

func (p helpPage) printCommandLine(line string) {
	fmt.Fprint(p.out, wrapCommand("  "+line, p.width))
}

func (p helpPage) printUsage(cmd *cobra.Command) {
	p.printTitle("Usage:")
	if cmd.Runnable() {
		p.printCommandLine(cmd.UseLine())
	}
	if cmd.HasAvailableSubCommands() {
		p.printCommandLine(cmd.CommandPath() + " [command]")
	}
}

func (p helpPage) printSubcommands(parent *cobra.Command) {
	if len(parent.Groups()) == 0 {
		p.printGroup(parent, "", "Available Commands:")
		return
	}

	for _, group := range parent.Groups() {
		p.printGroup(parent, group.ID, group.Title)
	}
	p.printGroup(parent, "", "Additional Commands:")
}

// printGroup lists the subcommands in one group, if there are any.
func (p helpPage) printGroup(parent *cobra.Command, groupID, title string) {
	var listed []*cobra.Command
	for _, sub := range parent.Commands() {
		if sub.GroupID == groupID && !sub.Hidden {
			listed = append(listed, sub)
		}
	}
	if len(listed) == 0 {
		return
	}

	p.printTitle(title)
	for _, sub := range listed {
		label := fmt.Sprintf("  %-*s  ", commandNameWidth, sub.Name())
		fmt.Fprint(p.out, wrapItem(label, sub.Short, p.width))
	}
}

// printFlags lists the flags in a section, if there are any.
func (p helpPage) printFlags(section FlagSection) {
	var listed []*pflag.Flag
	labelWidth := 0
	section.Flags.VisitAll(func(flag *pflag.Flag) {
		if !flag.Hidden {
			listed = append(listed, flag)
			labelWidth = max(labelWidth, len(flagLabel(flag)))
		}
	})
	if len(listed) == 0 {
		return
	}

	p.printTitle(section.Title + ":")
	for _, flag := range listed {
		label := fmt.Sprintf("  %-*s   ", labelWidth, flagLabel(flag))
		fmt.Fprint(p.out, wrapItem(label, flagDescription(flag), p.width))
	}
}

// flagLabel returns a flag's names and the kind of its value, such as "-o, --output string".
func flagLabel(flag *pflag.Flag) string {
	label := "    --" + flag.Name
	if flag.Shorthand != "" {
		label = "-" + flag.Shorthand + ", --" + flag.Name
	}

	if valueName, _ := pflag.UnquoteUsage(flag); valueName != "" {
		label += " " + valueName
	}
	if hasOptionalValue := flag.NoOptDefVal != "" && flag.NoOptDefVal != "true"; hasOptionalValue {
		label += "[=" + formatFlagValue(flag, flag.NoOptDefVal) + "]"
	}

	return label
}

// flagDescription returns a flag's usage text, followed by its default unless that is a zero value.
func flagDescription(flag *pflag.Flag) string {
	_, usage := pflag.UnquoteUsage(flag)
	if slices.Contains([]string{"", "0", "0s", "false", "[]"}, flag.DefValue) {
		return usage
	}

	return usage + " (default " + formatFlagValue(flag, flag.DefValue) + ")"
}

func formatFlagValue(flag *pflag.Flag, value string) string {
	if flag.Value.Type() == "string" {
		return fmt.Sprintf("%q", value)
	}
	return value
}
