package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// The first two words of a command name its file, as docs/contributing/code-map.md says.
func TestNameOfACommandLeadsToItsFile(t *testing.T) {
	for _, noun := range newRoot().Commands() {
		wantConstructor(t, noun, noun.Name(), "New")

		for _, verb := range noun.Commands() {
			// cli.Finalize derives these commands from ls, so they have no code of their own.
			if strings.HasPrefix(verb.Short, "Show all fields of one ") {
				continue
			}

			// A constructor may be named after an alias, as newList is for ls.
			spellings := strings.NewReplacer(", ", "|", "-", "").Replace(verb.NameAndAliases())
			wantConstructor(t, verb, noun.Name(), "(?i:new("+spellings+"))")
		}
	}
}

// wantConstructor checks that the file of a command declares a function whose name matches a regular expression.
func wantConstructor(t *testing.T, cmd *cobra.Command, noun, constructor string) {
	t.Helper()

	file := strings.ReplaceAll(filepath.Join("commands", noun, cmd.Name()+".go"), "-", "_")
	source, err := os.ReadFile(file)
	if err != nil {
		t.Errorf("`%s` has no file of its own: %v", cmd.CommandPath(), err)
		return
	}

	if !regexp.MustCompile(`(?m)^func ` + constructor + `\(`).Match(source) {
		t.Errorf("%s doesn't declare `%s`, want a function that matches %s", file, cmd.CommandPath(), constructor)
	}
}
