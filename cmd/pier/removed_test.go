package main

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// Each command line of version 0.3.0 either still runs its command, or fails and names the command that replaces it.
func TestEveryCommandOfVersion030RunsOrNamesItsReplacement(t *testing.T) {
	table, err := os.ReadFile("testdata/commands-0.3.0.txt")
	if err != nil {
		t.Fatal(err)
	}

	rows := regexp.MustCompile(`(?m)^(.+)\t(.+)\t(.*)$`).FindAllStringSubmatch(string(table), -1)
	if len(rows) != 185 {
		t.Fatalf("the table has %d commands, want the 185 of version 0.3.0", len(rows))
	}

	root := newRoot()
	for _, row := range rows {
		want := row[2]

		for _, path := range spellingsOf(strings.Fields(row[1])) {
			for flag := range strings.FieldsSeq(row[3]) {
				name, hasValue := strings.CutSuffix(flag, "=")
				args := append(slices.Clone(path), name)
				if hasValue {
					args = append(args, "ls") // The value must not be taken for a verb.
				}

				if err := cli.CheckSpelling(root, args); err != nil {
					if got := replacementIn(err.Error()); got != want {
						t.Errorf("%v recommends `%s`, want `%s`", args, got, want)
					}
					continue
				}

				cmd, _, err := root.Find(args)
				if err != nil || cmd.CommandPath() != want || !acceptsFlag(cmd, name, hasValue) {
					t.Errorf("%v finds `%s` (%v), want `%s` with that flag", args, cmd.CommandPath(), err, want)
				}
			}
		}
	}
}

// replacementIn returns the command that a message recommends instead of a removed one, or "" if it recommends none.
func replacementIn(message string) string {
	_, advice, _ := strings.Cut(message, "has removed this form of the command; use `")
	replacement, _, _ := strings.Cut(advice, "`")
	return replacement
}

// spellingsOf returns every combination of the alternatives in a path such as "provider add|create ldap".
func spellingsOf(path []string) (all [][]string) {
	if len(path) == 0 {
		return [][]string{nil}
	}

	for name := range strings.SplitSeq(path[0], "|") {
		for _, rest := range spellingsOf(path[1:]) {
			all = append(all, append([]string{name}, rest...))
		}
	}

	return all
}

func acceptsFlag(cmd *cobra.Command, name string, hasValue bool) bool {
	cmd.InheritedFlags() // As a side effect, this call adds the inherited flags to cmd.Flags.

	flag := cmd.Flags().ShorthandLookup(name[1:2])
	if long, isLong := strings.CutPrefix(name, "--"); isLong {
		flag = cmd.Flags().Lookup(long)
	}

	return flag != nil && (flag.NoOptDefVal == "") == hasValue
}

func TestRemovedSpellingsFailAndNameTheirReplacement(t *testing.T) {
	useStubNode(t, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("a command has sent %s %s, want no request", r.Method, r.URL)
	})

	for line, want := range map[string]string{
		"gc --now":                     "pier storage gc",
		"gc --help":                    "pier storage gc",
		"help tag rm":                  "pier image rm",
		"--server tag -o json du tag":  "pier storage du",
		"-ojson --data-dir=d tag ls a": "pier image ls",
		"audit":                        "pier audit ls",
		"audit -f --repository events": "pier audit ls",
		"backup -":                     "pier backup create",
		"backup --keep 7d /backup":     "pier backup create",
		"backup -- ls":                 "pier backup create",
		"scan --full --name run app":   "pier scan run",
		"scan app run":                 "pier scan run",
		"token":                        "pier auth token print",
		"allowlist get CVE-1":          "pier scan allowlist ls",
		"access -o json show ci":       "pier access ls",
		"help namespace show":          "pier namespace ls",
		"cluster ca install a:1":       "pier setup",
		"user groups alice --none":     "pier group",
	} {
		code, stdout, stderr := runCommandLine(t, line)
		if got := replacementIn(stderr); code != cli.ExitUsage || stdout != "" || got != want {
			t.Errorf("pier %s exits with %d and prints %q, %q; want a usage error that recommends `%s`",
				line, code, stdout, stderr, want)
		}
	}
}

func TestArgumentsAndTyposAreNotTakenForRemovedSpellings(t *testing.T) {
	for _, line := range []string{
		"backup -ojson ls /b", "backup --help", "backup resotre /b", "audit -o json events", "scan run run", "auth token",
		"repo rm login", "help image rm", "help", "user show groups", "namespace add show", "access grant show pull a",
	} {
		if err := cli.CheckSpelling(newRoot(), strings.Fields(line)); err != nil {
			t.Errorf("CheckSpelling(%q) = %v, want no error", line, err)
		}
	}
}

func TestMissingTargetIsStillAUsageError(t *testing.T) {
	for _, line := range []string{"backup", "backup --keep 7d", "backup create", "scan", "scan -o json"} {
		if code, _, _ := runCommandLine(t, line); code != cli.ExitUsage {
			t.Errorf("%q exits with %d, want %d", line, code, cli.ExitUsage)
		}
	}
}

var (
	// mention matches a command in a text or a script, and the first character of an argument that follows it.
	mention = regexp.MustCompile(`\bpier ([a-z][a-z-]*(?: [a-z][a-z-]*)*(?: [-/$'"A-Z*])?)`)
	// argumentList matches the first arguments of a container in a Helm template, a manifest or a Dockerfile.
	argumentList = regexp.MustCompile(
		`(?:\blist|prepend \S+|args:|command:|CMD) \[?(?:"/pier", )?((?:"?[a-z][a-z-]*"?,? ?)+)`)
)

// commandsIn returns the command lines in a file that Pier ships, without the word "pier".
func commandsIn(path, text string) (lines [][]string) {
	for _, match := range mention.FindAllStringSubmatch(text, -1) {
		words := strings.Fields(match[1])

		// Without further words, a text means the noun, and no command line that lacks a verb.
		if len(words) == 1 {
			words = append(words, "--help")
		}
		lines = append(lines, words)
	}

	if strings.Contains(path, "deploy/") || strings.Contains(path, "compose") {
		for _, match := range argumentList.FindAllStringSubmatch(text, -1) {
			words := strings.Fields(strings.NewReplacer(`"`, "", ",", "").Replace(match[1]))
			lines = append(lines, append(words, "ARGUMENT"))
		}
	}

	return lines
}

// Only the changelog, and the table of removed commands, may use the spellings of earlier versions.
func TestProductAndManualUseOnlyPresentSpellings(t *testing.T) {
	isText := regexp.MustCompile(`\.(go|md|html|js|json|ya?ml|txt)$|/deploy/|/\.ci/|Makefile$`).MatchString
	isExempt := regexp.MustCompile(`(_test\.go|CHANGELOG\.md|cli/removed\.go)$`).MatchString

	root := newRoot()
	mentions := 0

	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".git", ".build", "dist", "test", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if entry.IsDir() || !isText(path) || isExempt(path) {
			return nil
		}

		text, err := os.ReadFile(path)
		for _, words := range commandsIn(path, string(text)) {
			mentions++
			if err := cli.CheckSpelling(root, words); err != nil {
				t.Errorf("%s mentions %q: %v", path, words, err)
			}
		}
		return err
	})

	if err != nil || mentions < 1000 {
		t.Errorf("found %d mentions of commands (%v), want at least 1000", mentions, err)
	}
}
