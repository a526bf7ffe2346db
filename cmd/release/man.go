package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// addManPages adds the pages of a command and its subcommands to files. It asks the binary for its commands and their
// help, so the binary needs no code for man pages.
func (r release) addManPages(files map[string][]byte, command ...string) error {
	help, err := pier(slices.Concat([]string{"help"}, command)...)
	if err != nil {
		return err
	}
	var list []byte
	if strings.Contains(string(help), " [command]\n") {
		// Cobra completes the arguments of help with lines of the form "name<tab>description".
		if list, err = pier(slices.Concat([]string{"__complete", "help"}, command, []string{""})...); err != nil {
			return err
		}
	}
	var related []string
	if len(command) > 0 {
		related = append(related, pageName(command[:len(command)-1]))
	}
	for line := range strings.Lines(string(list)) {
		name, _, ok := strings.Cut(line, "\t")
		if !ok || name == "help" {
			continue
		}
		sub := append(slices.Clone(command), name)
		related = append(related, pageName(sub))
		if err := r.addManPages(files, sub...); err != nil {
			return err
		}
	}
	files[pageName(command)+".1.gz"] = r.manPage(pageName(command), string(help), related)
	return nil
}

func pageName(command []string) string {
	return strings.Join(append([]string{"pier"}, command...), "-")
}

// manPage converts a help text to roff. Its first line is the summary. From "Usage:" on, each line that isn't indented
// and ends with a colon is a heading.
func (r release) manPage(name, help string, related []string) []byte {
	escape := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`).Replace
	// The default of this flag is the name of the machine that builds the release.
	hostName := regexp.MustCompile(`(name of this node) \(default ".*"\)`)
	help = hostName.ReplaceAllString(help, "$1 (default: the host name)")
	summary, _, _ := strings.Cut(help, "\n")
	page := fmt.Appendf(nil, ".TH %s 1 %s \"Pier %s\"\n.SH NAME\n%s \\- %s\n.SH DESCRIPTION\n.nf\n",
		strings.ToUpper(name), r.time.Format(time.DateOnly), r.version, name, escape(strings.TrimSuffix(summary, ".")))
	headings := false
	for line := range strings.SplitSeq(strings.ReplaceAll(strings.TrimSpace(help), "\n\nUsage:", "\nUsage:"), "\n") {
		headings = headings || line == "Usage:"
		if title, ok := strings.CutSuffix(line, ":"); ok && headings && line[0] != ' ' {
			page = fmt.Appendf(page, ".SH %s\n.nf\n", escape(strings.ToUpper(title)))
		} else {
			page = fmt.Appendf(page, "\\&%s\n", escape(line))
		}
	}
	return fmt.Appendf(page, ".fi\n.SH SEE ALSO\n.ad l\n.nh\n%s(1)\n", escape(strings.Join(related, "(1),\n")))
}
