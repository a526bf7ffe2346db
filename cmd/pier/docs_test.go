package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	spans = regexp.MustCompile("(?m)`((?:pier |--)[^`\n]+)`|^ *(pier [^#|\n]+)")
	flags = regexp.MustCompile(`--[a-z][a-z-]*`)
)

// known adds the flags of all commands to a set.
func known(cmd *cobra.Command, into map[string]bool) map[string]bool {
	cmd.Flags().VisitAll(func(f *pflag.Flag) { into["--"+f.Name] = true })
	cmd.PersistentFlags().VisitAll(func(f *pflag.Flag) { into["--"+f.Name] = true })
	for _, c := range cmd.Commands() {
		known(c, into)
	}
	return into
}

func TestSynonymsNameCommands(t *testing.T) {
	for word, other := range synonyms {
		if _, rest, err := newRoot().Find(strings.Fields(other)); err != nil || len(rest) > 0 {
			t.Errorf("%s: there is no %q", word, other)
		}
	}
}

// The documents name only commands and flags that exist.
func TestDocumentedCommandsExist(t *testing.T) {
	all, found := known(newRoot(), map[string]bool{"--help": true}), 0
	paths := []string{
		"docs/apply.md",
		"README.md", "CHANGELOG.md", "docs/security.md", "docs/clients.md", "docs/images.md", "docs/access.md",
		"docs/move-in.md", "docs/air-gap.md", "docs/mirror.md", "docs/in-use.md", "docs/reports.md",
		"docs/events.md", "docs/signatures.md", "docs/zones.md", "docs/large-layers.md", "docs/scaling.md",
	}
	for _, path := range paths {
		text, err := os.ReadFile("../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range spans.FindAllStringSubmatch(strings.ReplaceAll(string(text), "\\\n", " "), -1) {
			span := m[1] + m[2]
			found++
			if !strings.HasPrefix(span, "pier ") {
				if f := flags.FindString(span); !all[f] {
					t.Errorf("%s: there is no %s", path, span)
				}
				continue
			}
			cmd, rest, err := newRoot().Find(strings.Fields(span)[1:])
			group := err == nil && cmd.HasSubCommands()
			unknown := group && len(rest) > 0 && rest[0] == strings.ToLower(rest[0]) &&
				!strings.ContainsAny(rest[0], "-…|/")
			if err != nil || unknown {
				t.Errorf("%s: there is no %q", path, span)
				continue
			}
			for _, f := range flags.FindAllString(span, -1) {
				if !group && cmd.Flags().Lookup(f[2:]) == nil && cmd.InheritedFlags().Lookup(f[2:]) == nil || !all[f] {
					t.Errorf("%s: %q: there is no %s", path, span, f)
				}
			}
		}
	}
	if found < 50 {
		t.Errorf("only %d commands and flags were found", found)
	}
}
