package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// commandsBelow returns all direct and indirect subcommands of a command.
func commandsBelow(parent *cobra.Command) []*cobra.Command {
	var all []*cobra.Command
	for _, cmd := range parent.Commands() {
		all = append(all, cmd)
		all = append(all, commandsBelow(cmd)...)
	}

	return all
}

// runCommandLine runs a command line, without the leading "pier", in this process.
func runCommandLine(t *testing.T, line string) (code int, stdout, stderr string) {
	t.Helper()

	var out, errOut strings.Builder
	code = run(t.Context(), strings.Fields(line), &out, &errOut)
	return code, out.String(), errOut.String()
}

// useStubNode makes commands talk to a handler, and hides the user's saved logins.
func useStubNode(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	t.Helper()

	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("PIER_SERVER", server.URL)

	return server
}

func TestCommandsFollowTheConventions(t *testing.T) {
	for _, cmd := range commandsBelow(newRoot()) {
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			if cmd.Short == "" || !cmd.HasExample() && !cmd.Hidden || cmd.Args == nil || cmd.RunE == nil {
				t.Error("the command lacks Short, Example, Args or RunE, want all four set")
			}

			isVerb := cli.StandardVerb(cmd.Name()) != ""
			if isVerb && cmd.Flag("output") == nil {
				t.Error("the command has no --output flag, want one on every command with a standard verb")
			}

			checkVerbConventions(t, cmd)
			cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) { checkFlagConventions(t, cmd, flag) })

			path := strings.TrimPrefix(cmd.CommandPath(), "pier ")
			code, _, stderr := runCommandLine(t, path+" nonsense --nonsense")
			blamesVerb := strings.Contains(stderr, `unknown command "nonsense"`)
			if code != cli.ExitUsage || blamesVerb != cli.TakesOnlyCommands(cmd) {
				t.Errorf("an invalid command line exits with %d, want a usage error that names the mistake: %s", code, stderr)
			}
		})
	}
}

func checkVerbConventions(t *testing.T, noun *cobra.Command) {
	t.Helper()

	for verb, aliases := range cli.VerbAliases {
		for _, alias := range aliases {
			if noun.Name() == "backup" && verb == "add" {
				continue // The verb add would need its companion rm, but only --keep removes backups.
			}
			if cli.Subcommand(noun, alias) != cli.Subcommand(noun, verb) {
				t.Errorf("the verb %s and its alias %s resolve differently, want one command; use the standard "+
					"verb or extend StandardVerbs", verb, alias)
			}
		}
	}

	for verb, companion := range map[string]string{"add": "rm", "rm": "ls", "ls": "show"} {
		isListOnly := companion == "show" && slices.Contains(cli.ListOnlyNouns, noun.CommandPath())
		if cli.Subcommand(noun, verb) != nil && cli.Subcommand(noun, companion) == nil && !isListOnly {
			t.Errorf("the command has the subcommand %s but not %s, want both", verb, companion)
		}
	}

	for _, sub := range noun.Commands() {
		for _, name := range append([]string{sub.Name()}, sub.Aliases...) {
			if cli.Subcommand(noun, name) != sub {
				t.Errorf("two subcommands have the name or alias %s, want it unique", name)
			}
		}
	}
}

func checkFlagConventions(t *testing.T, cmd *cobra.Command, flag *pflag.Flag) {
	t.Helper()

	shorthands := map[string][]string{
		"f": {"file", "follow"}, "o": {"output"}, "q": {"quiet"}, "u": {"user"}, "v": {"verbose"}, "y": {"yes"},
	}
	_, isListLimit := flag.Value.(*cli.LimitFlag)

	switch {
	case flag.Shorthand != "" && !slices.Contains(shorthands[flag.Shorthand], flag.Name):
		t.Errorf("-%s is not the usual shorthand for --%s", flag.Shorthand, flag.Name)
	case flag.Name == "yes" && (flag.Shorthand != "y" || cmd.Flag("dry-run") == nil):
		t.Error("--yes needs -y and --dry-run; use AsksFirst")
	case flag.Name == "limit" && flag.Value.Type() == "int" && !isListLimit:
		t.Error("--limit must be a cli.LimitFlag")
	case flag.Name == "password":
		t.Error("a password must come from a file or from standard input")
	case flag.Value.Type() == "duration":
		if err := flag.Value.Set("4w"); err != nil {
			t.Errorf("--%s must be a units.DurationFlag: %v", flag.Name, err)
		}
	}
}

func TestConventionTablesNameCommands(t *testing.T) {
	paths := slices.Concat(cli.InputCheckers, cli.OfflineCommands, cli.ListOnlyNouns)
	for path := range cli.StandardVerbs {
		paths = append(paths, path)
	}
	for path := range cli.EntryKeys {
		paths = append(paths, path)
	}

	root := newRoot()
	for _, path := range paths {
		cmd, _, err := root.Find(strings.Fields(path)[1:])
		if err != nil || cmd.CommandPath() != path {
			t.Errorf("a table in package cli lists the unknown command %q, want only existing commands", path)
		}
	}
}

func TestMistypedCommandsGetSuggestions(t *testing.T) {
	for line, want := range map[string]string{
		"cache":                             "did you mean upstream?",
		"mirrors add --url x":               "did you mean upstream?",
		"users":                             "did you mean user?",
		"tokens":                            "did you mean auth token?",
		"logn":                              "did you mean auth login?",
		"uesr":                              "did you mean user?",
		"list robots":                       "did you mean robot list?",
		"trash delete":                      "did you mean trash empty?",
		"auth token set":                    "use one of add, ls, print, rm",
		"policy define ci --keep-last 3":    `unknown command "define"`,
		"storage du --repo team":            "unknown flag: --repo (see --help)",
		"backup status":                     "use one of create, ls, restore, verify",
		"undo":                              "did you mean trash restore or image rollback?",
		"repo restore app":                  "did you mean trash restore?",
		"image rm app --tags pr-1":          "as in REPOSITORY:TAG",
		"trash restore app --tags pr-1":     "as in REPOSITORY:TAG",
		"policy set ci --older-than 3d":     "did you mean --keep-used?",
		"storage du --json":                 "did you mean --output?",
		"image rm --dry":                    "did you mean --dry-run?",
		"auth login -p secret":              "did you mean --password-stdin?",
		"audit events --since 1h --after 3": "[after since] were all set",
	} {
		if code, _, stderr := runCommandLine(t, line); code != cli.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("pier %s exits with %d and prints %q, want %q", line, code, stderr, want)
		}
	}
}

func TestOnlyTablesHaveADefaultLimit(t *testing.T) {
	useStubNode(t, func(w http.ResponseWriter, r *http.Request) {
		after := r.URL.Query().Get("after")

		var page client.Tags
		if after == "" {
			page.Next = "more"
		}
		for i := range 30 {
			page.Tags = append(page.Tags, client.Tag{Name: fmt.Sprint("build-", after, i), Digest: fmt.Sprint(after, i)})
		}

		_ = json.NewEncoder(w).Encode(page)
	})

	for options, want := range map[string]int{"": 50, "--limit 0": 60, "-o json": 60, "-o json --limit 50": 50} {
		code, stdout, stderr := runCommandLine(t, "image ls team/app "+options)

		got := strings.Count(stdout, "build-")
		warns := strings.Contains(stderr, "not listed")
		if code != 0 || got != want || warns != (want < 60) {
			t.Errorf("pier image ls with %q exited with %d and listed %d tags, want 0, %d tags and a warning "+
				"only if truncated: %s", options, code, got, want, stderr)
		}
	}
}

func TestHistoryContinuesAfterAFullPage(t *testing.T) {
	useStubNode(t, func(w http.ResponseWriter, r *http.Request) {
		// The second page repeats an entry, as it does after a concurrent push.
		page := []client.Move{{Digest: "boundary"}, {Digest: "oldest"}}
		if r.URL.Query().Get("skip") != fmt.Sprint(client.HistoryPageSize) {
			page = append(make([]client.Move, client.HistoryPageSize-1), page[0])
		}

		_ = json.NewEncoder(w).Encode(page)
	})

	code, stdout, stderr := runCommandLine(t, "image history team/app:latest -o json")
	if code != 0 || strings.Count(stdout, "boundary") != 1 || strings.Count(stdout, "oldest") != 1 {
		t.Errorf("the command exited with %d (stderr: %s), want 0 and the entries \"boundary\" and \"oldest\" once each",
			code, stderr)
	}
}
