package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/cmd/pier/cli"
)

var (
	spans = regexp.MustCompile("(?m)`((?:pier |--)[^`\n]+)`|^ *(?:\\$ )?(?:sudo )?(pier [^#|\n]+)")
	flags = regexp.MustCompile(`--[a-z][a-z-]*`)
)

// collectFlags adds the flags of all commands to a set.
func collectFlags(cmd *cobra.Command, into map[string]bool) map[string]bool {
	cmd.Flags().VisitAll(func(f *pflag.Flag) { into["--"+f.Name] = true })
	cmd.PersistentFlags().VisitAll(func(f *pflag.Flag) { into["--"+f.Name] = true })
	for _, c := range cmd.Commands() {
		collectFlags(c, into)
	}
	return into
}

func TestSynonymsNameCommands(t *testing.T) {
	for word, suggestion := range cli.Synonyms {
		for other := range strings.SplitSeq(suggestion, " or ") {
			if _, rest, err := newRoot().Find(strings.Fields(other)); err != nil || len(rest) > 0 {
				t.Errorf("the synonym %s suggests the unknown command %q", word, other)
			}
		}
	}
}

// The documents name only commands and flags that exist.
func TestDocumentedCommandsExist(t *testing.T) {
	root := newRoot()
	all, found := collectFlags(root, map[string]bool{"--help": true}), 0

	// These flags belong to other programs. The documentation may mention them although pier doesn't have them.
	foreign := map[string]bool{
		"--src-shared-blob-dir": true, "--pull": true, "--recursive": true, "--disable-default-registry-endpoint": true,
		"--insecure": true, "--hostname": true, "--log-driver": true,
		"--image": true, "--scanners": true, "--show-suppressed": true, "--registry-referrers-mode": true,
		"--ca-file": true, "--plain-http": true, "--reuse-values": true, "--force-recursive": true,
		"--buildkitd-config": true, "--cacert": true, "--skip-metadata": true, "--retry-times": true,
		"--entry": true, // the beginning of Traefik's --entryPoints
	}

	paths, err := filepath.Glob("../../docs/*/*.md")
	if err != nil || len(paths) == 0 {
		t.Fatal("no pages in docs:", err)
	}
	paths = append(paths, "../../docs/README.md", "../../docs/upgrade.md")
	paths = append(paths, "../../README.md", "../../CHANGELOG.md", "../../SECURITY.md")

	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		// The changelog's entries for released versions keep the spellings of their time.
		if released := regexp.MustCompile(`\n## \d`).FindIndex(text); released != nil && strings.HasSuffix(path, "LOG.md") {
			text = text[:released[0]]
		}

		for _, m := range spans.FindAllStringSubmatch(strings.ReplaceAll(string(text), "\\\n", " "), -1) {
			span := m[1] + m[2]
			found++
			if !strings.HasPrefix(span, "pier ") {
				if f := flags.FindString(span); !all[f] && !foreign[f] {
					t.Errorf("%s mentions %s, which isn't a flag of pier; if it belongs to another program, add it to the map foreign",
						path, span)
				}
				continue
			}

			args := strings.Fields(span)[1:]
			cmd, rest, err := root.Find(args)
			group := err == nil && cmd.HasSubCommands()
			unknown := group && len(rest) > 0 && rest[0] == strings.ToLower(rest[0]) &&
				!strings.ContainsAny(rest[0], "-…|/[>")
			if err != nil || unknown {
				t.Errorf("%s mentions the unknown command %q", path, span)
				continue
			}

			cmd.InitDefaultHelpFlag()
			for _, f := range flags.FindAllString(span, -1) {
				if !group && cmd.Flags().Lookup(f[2:]) == nil && cmd.InheritedFlags().Lookup(f[2:]) == nil || !all[f] {
					t.Errorf("%s: %q uses the unknown flag %s", path, span, f)
				}
			}
		}
	}

	if found < 50 {
		t.Errorf("only %d commands and flags were found in the documents, want at least 50", found)
	}
}
