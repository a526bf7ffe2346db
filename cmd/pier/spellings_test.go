package main

import (
	"fmt"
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

func TestCommandInTheWrongPlaceIsSuggested(t *testing.T) {
	useStubNode(t, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("a command has sent %s %s, want no request", r.Method, r.URL)
	})

	for line, want := range map[string]string{
		"login registry.lan":  "did you mean auth login?",
		"gc --now":            "did you mean storage gc?",
		"du -o json":          "did you mean storage du?",
		"restore /backup":     "did you mean backup restore or trash restore?",
		"tag ls app":          "did you mean image?",
		"access ldap":         "did you mean provider add ldap?",
		"backup /backup":      "use one of create,",
		"namespace show team": "use one of ",
	} {
		code, stdout, stderr := runCommandLine(t, line)
		if code != cli.ExitUsage || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("pier %s exits with %d and prints %q, %q; want a usage error with %q", line, code, stdout, stderr, want)
		}
	}
}

func TestNodeOfAnotherVersionLeadsToAnUpgrade(t *testing.T) {
	for _, refusal := range []struct {
		status          int
		code, message   string
		suggestsUpgrade bool
	}{
		{404, "UNSUPPORTED", "no such endpoint; /api/v1/openapi.json describes the admin API", true},
		{400, "INVALID", "unknown field x", true},
		{404, "NAME_UNKNOWN", "no such repository", false},
	} {
		refuseWith(t, refusal.status, fmt.Sprintf(`{"errors":[{"code":%q,"message":%q}]}`, refusal.code, refusal.message))

		_, _, stderr := runCommandLine(t, "policy explain app")
		if strings.Contains(stderr, "upgrade the older one") != refusal.suggestsUpgrade {
			t.Errorf("after %+v, the command prints %q, want advice only for a missing call or field", refusal, stderr)
		}
	}
}

func TestMissingTargetIsAUsageError(t *testing.T) {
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
		`(?m)(?:\blist|prepend \S+|args:|command:|^CMD) \[?(?:"/pier", )?((?:"?[a-z][a-z-]*\b"?,? ?)+)`)
)

// commandsIn returns the command lines in a file that Pier ships, without the word "pier".
func commandsIn(path, text string) (lines [][]string) {
	for _, match := range mention.FindAllStringSubmatch(text, -1) {
		lines = append(lines, strings.Fields(match[1]))
	}

	if strings.Contains(path, "deploy/") || strings.Contains(path, "compose") {
		for _, match := range argumentList.FindAllStringSubmatch(text, -1) {
			words := strings.Fields(strings.NewReplacer(`"`, "", ",", "").Replace(match[1]))
			lines = append(lines, append(words, "ARGUMENT"))
		}
	}

	return lines
}

// misplacedWord returns the first word of a mention that isn't a command in its place, but is one elsewhere. Any other
// unknown word is prose, as in "the pier binary".
func misplacedWord(root *cobra.Command, words []string) string {
	cmd, rest, _ := root.Find(words)
	if len(rest) == 0 || !cli.TakesOnlyCommands(cmd) || !hasCommandNamed(root, rest[0]) {
		return ""
	}
	return rest[0]
}

func hasCommandNamed(parent *cobra.Command, name string) bool {
	return slices.ContainsFunc(parent.Commands(), func(sub *cobra.Command) bool {
		return sub.Name() == name || hasCommandNamed(sub, name)
	})
}

// Only the changelog may use the spellings of earlier versions. In imported_credentials.go, a salt looks like a
// command.
func TestProductAndManualUseOnlyPresentSpellings(t *testing.T) {
	isText := regexp.MustCompile(`\.(go|md|html|js|json|ya?ml|txt)$|/deploy/|/\.ci/|Makefile$`).MatchString
	isExempt := regexp.MustCompile(`(_test\.go|CHANGELOG\.md|imported_credentials\.go)$`).MatchString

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
			if word := misplacedWord(root, words); word != "" {
				t.Errorf("%s mentions the command %q, want one that has %s in its right place", path, words, word)
			}
		}
		return err
	})

	if err != nil || mentions < 1000 {
		t.Errorf("found %d mentions of commands (%v), want at least 1000", mentions, err)
	}
}
