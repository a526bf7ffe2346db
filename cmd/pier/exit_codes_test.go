package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// negativeAnswers has a command line for each check, and a response with which a node answers it with no.
var negativeAnswers = map[string]struct {
	args     string
	response any
}{
	"access explain":        {"ann pull app", client.Explanation{}},
	"access provider test":  {"corp --user ann --lookup-only", client.ProviderReport{}},
	"cluster ok-to-stop":    {"a", client.StopVerdict{}},
	"cluster secret status": {"", client.SecretStatus{Waiting: []string{"a"}}},
	"cluster status":        {"", client.Status{Quorum: true}},
	"doctor":                {"", []client.Finding{{Level: client.LevelProblem}}},
	"image verify":          {"app:1", client.Verification{}},
	"robot trust test":      {"", []client.TrustResult{{}}},
	"status":                {"", client.Status{Quorum: true}},
	"upstream sync":         {"docker.io --dry-run", client.UpstreamChange{Failure: "down"}},
	"upstream test":         {"docker.io", client.UpstreamTest{Failure: "down"}},
	"webhook test":          {"ci", client.WebhookTest{Failure: "down"}},
}

// otherChecks lists the remaining commands that have the name of a check.
var otherChecks = []string{
	"backup verify", "storage fsck", // These commands read files, so scripts test them.
	"policy explain", "policy test", // These commands print rules and tags, and answer neither yes nor no.
	"health", // Docker's HEALTHCHECK defines only the exit codes 0 and 1.
}

func TestChecksTellNoFromFailure(t *testing.T) {
	useStandardInput(t, "token")

	for command, check := range negativeAnswers {
		line := command + " " + check.args

		respondWith(t, check.response)
		if code, _, stderr := runCommandLine(t, line); code != cli.ExitNo {
			t.Errorf("pier %s exits with %d after a negative answer, want %d: %s", line, code, cli.ExitNo, stderr)
		}

		respondWith(t, "this is no answer")
		if code, _, stderr := runCommandLine(t, line); code != cli.ExitFailure {
			t.Errorf("pier %s exits with %d without an answer, want %d: %s", line, code, cli.ExitFailure, stderr)
		}
	}
}

// useStandardInput makes commands read a text from standard input.
func useStandardInput(t *testing.T, text string) {
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}

	original := os.Stdin
	os.Stdin = file
	t.Cleanup(func() {
		os.Stdin = original
		_ = file.Close()
	})
}

func TestEveryCheckHasANegativeAnswer(t *testing.T) {
	isCheck := regexp.MustCompile(`^(check|doctor|explain|fsck|health|ok-to-.*|status|test|verify)$`).MatchString

	for _, cmd := range commandsBelow(newRoot()) {
		command := strings.Join(pathOf(cmd), " ")
		_, isTested := negativeAnswers[command]

		asksQuestion := isCheck(cmd.Name()) || strings.Contains(cmd.Short, " whether ")
		if asksQuestion && !isTested && !slices.Contains(otherChecks, command) {
			t.Errorf("`pier %s` looks like a check; make its no exit with cli.ExitNo, and add it to negativeAnswers", command)
		}
	}
}
