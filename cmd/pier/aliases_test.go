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

func TestEveryReleasedCommandAndFlagResolves(t *testing.T) {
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
				options := []string{name}
				if hasValue {
					options = append(options, "ls") // The value must not be taken for a verb.
				}

				cmd, rest, err := root.Find(cli.ExpandAlias(root, slices.Concat(path, options)))
				if err != nil || cmd.CommandPath() != want || !slices.Equal(rest, options) {
					t.Errorf("%v %v runs `%s` with %v (%v), want `%s`", path, options, cmd.CommandPath(), rest, err, want)
				}
				if !acceptsFlag(cmd, name, hasValue) {
					t.Errorf("%v no longer accepts the flag %s", path, flag)
				}
			}
		}
	}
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

func TestAliasesTellCommandsFromArgumentsAndValues(t *testing.T) {
	for line, want := range map[string]string{
		"--server tag -o json du tag":  "storage du --server tag -o json tag",
		"-ojson --data-dir=d tag ls a": "image -ojson --data-dir=d ls a",
		"-ojson du":                    "storage du -ojson",
		"backup -ojson ls /b":          "backup -ojson ls /b",
		"audit":                        "audit ls",
		"audit -f --repository events": "audit ls -f --repository events",
		"audit -o json events":         "audit -o json events",
		"backup -":                     "backup create -",
		"backup --data-dir d -":        "backup create --data-dir d -",
		"backup --in-clear s3://b":     "backup create --in-clear s3://b",
		"backup -o json list /b":       "backup -o json list /b",
		"backup -- ls":                 "backup create -- ls",
		"backup --help":                "backup --help",
		"scan --full --name run app":   "scan run --full --name run app",
		"scan app run":                 "scan run app run",
		"scan run run":                 "scan run run",
		"token":                        "auth token print",
		"token lst":                    "auth token lst",
		"auth token":                   "auth token",
		"help tag rm":                  "image rm --help",
		"repo rm login":                "repo rm login",
	} {
		if got := strings.Join(cli.ExpandAlias(newRoot(), strings.Fields(line)), " "); got != want {
			t.Errorf("%q expands to %q, want %q", line, got, want)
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

var deprecationWarning = regexp.MustCompile("warning: .* deprecated; use `(.*)`")

func TestDeprecatedSpellingsWarnOnce(t *testing.T) {
	useStubNode(t, http.NotFound)

	replacements := map[string]string{
		"tag ls app":            "pier image ls",
		"backup /nowhere/x -z":  "pier backup create",
		"-o json whoami":        "pier auth whoami",
		"allowlist get CVE-1":   "pier scan allowlist ls",
		"audit":                 "pier audit ls",
		"audit events":          "",
		"backup --help":         "",
		"help image rm":         "",
		"-o json scan find foo": "",
	}
	for name, alias := range cli.Aliases {
		if alias.Verb == "" {
			replacements[name+" --help"] = "pier " + alias.Command
		}
	}
	for path, replacement := range cli.Unlisted {
		replacements[strings.TrimPrefix(path, "pier ")+" --help"] = replacement
	}

	for line, want := range replacements {
		_, stdout, stderr := runCommandLine(t, line)

		var got []string
		for _, match := range deprecationWarning.FindAllStringSubmatch(stderr, -1) {
			got = append(got, match[1])
		}
		if strings.Join(got, " and ") != want || strings.Contains(stdout, "deprecated; use") {
			t.Errorf("pier %s recommends %q, want %q, and only on standard error", line, got, want)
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

// Only the changelog, and the code that stays compatible with earlier versions, may use their spellings.
func TestProductAndManualUseOnlyPresentSpellings(t *testing.T) {
	isText := regexp.MustCompile(`\.(go|md|html|js|json|ya?ml|txt)$|/deploy/|/\.ci/|Makefile$`).MatchString
	isExempt := regexp.MustCompile(`(_test\.go|CHANGELOG\.md|cli/(aliases|conventions|show)\.go)$`).MatchString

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
			if replacement := cli.Replacement(root, words); replacement != "" {
				t.Errorf("%s uses the deprecated command %q, want `%s`", path, words, replacement)
			}
		}
		return err
	})

	if err != nil || mentions < 1000 {
		t.Errorf("found %d mentions of commands (%v), want at least 1000", mentions, err)
	}
}
