package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// addManPages adds the man pages of a command and all its subcommands to files. The pages are generated from the help
// that the binary prints, so the binary itself needs no code for man pages.
func (r release) addManPages(files map[string][]byte, command ...string) error {
	help, err := pier(slices.Concat([]string{"help"}, command)...)
	if err != nil {
		return err
	}

	names, err := subcommands(command, string(help))
	if err != nil {
		return err
	}

	var related []string
	if len(command) > 0 {
		parent := command[:len(command)-1]
		related = append(related, pageName(parent))
	}

	for _, name := range names {
		subcommand := append(slices.Clone(command), name)
		related = append(related, pageName(subcommand))
		if err := r.addManPages(files, subcommand...); err != nil {
			return err
		}
	}

	files[pageName(command)+".1.gz"] = r.manPage(pageName(command), string(help), related)
	return nil
}

// subcommands returns the names of a command's direct subcommands. The command's help text shows whether it has any.
func subcommands(command []string, help string) ([]string, error) {
	if !strings.Contains(help, " [command]\n") {
		return nil, nil
	}

	// Cobra's shell completion for `pier help COMMAND` prints a line "name<tab>description" for each subcommand.
	completions, err := pier(slices.Concat([]string{"__complete", "help"}, command, []string{""})...)
	if err != nil {
		return nil, err
	}

	var names []string
	for line := range strings.Lines(string(completions)) {
		name, _, ok := strings.Cut(line, "\t")
		if ok && name != "help" {
			names = append(names, name)
		}
	}

	return names, nil
}

// pageName returns the name of a command's man page, such as "pier-cluster-status".
func pageName(command []string) string {
	return strings.Join(append([]string{"pier"}, command...), "-")
}

// manPage converts a help text to roff. The first line of the help becomes the summary. From "Usage:" on, each line
// that isn't indented and ends with a colon becomes a heading.
func (r release) manPage(name, help string, related []string) []byte {
	escape := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`).Replace

	// The help shows the build machine's host name as the default of --name, which must not end up in the page.
	hostName := regexp.MustCompile(`(name of this node) \(default ".*"\)`)
	help = hostName.ReplaceAllString(help, "$1 (default: the host name)")

	summary, _, _ := strings.Cut(help, "\n")
	page := fmt.Appendf(nil, ".TH %s 1 %s \"Pier %s\"\n", strings.ToUpper(name), r.time.Format(time.DateOnly), r.version)
	page = fmt.Appendf(page, ".SH NAME\n%s \\- %s\n", name, escape(strings.TrimSuffix(summary, ".")))
	page = append(page, ".SH DESCRIPTION\n.nf\n"...)

	body := strings.ReplaceAll(strings.TrimSpace(help), "\n\nUsage:", "\nUsage:")
	seenUsage := false
	for line := range strings.SplitSeq(body, "\n") {
		if line == "Usage:" {
			seenUsage = true
		}

		title, endsWithColon := strings.CutSuffix(line, ":")
		if seenUsage && endsWithColon && line[0] != ' ' {
			page = fmt.Appendf(page, ".SH %s\n.nf\n", escape(strings.ToUpper(title)))
		} else {
			page = fmt.Appendf(page, "\\&%s\n", escape(line))
		}
	}

	return fmt.Appendf(page, ".fi\n.SH SEE ALSO\n.ad l\n.nh\n%s(1)\n", escape(strings.Join(related, "(1),\n")))
}
