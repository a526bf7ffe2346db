package main

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"pier/cmd/pier/cli"
	"pier/internal/model"
	"pier/test/kit/golden"
)

// wantFailure runs a command line, and checks its exit code, and the error code in the last line of stderr.
func wantFailure(t *testing.T, line string, wantExit int, wantCode string) {
	t.Helper()

	exit, stdout, stderr := runCommandLine(t, line)
	lines := strings.Split(strings.TrimSpace(stderr), "\n")

	var failure cli.Failure
	err := json.Unmarshal([]byte(lines[len(lines)-1]), &failure)

	if err != nil || stdout != "" || exit != wantExit || failure.Error.Code != wantCode || failure.Error.Message == "" {
		t.Errorf("pier %s exited with %d and printed %s%s, want %d and %s", line, exit, stdout, stderr, wantExit, wantCode)
	}
}

func refuseWith(t *testing.T, status int, body string) {
	useStubNode(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

func TestFailuresHaveCodesInJSON(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
		exit   int
		code   string
	}{
		{404, `{"errors":[{"code":"MANIFEST_UNKNOWN","message":"x"}]}`, 1, "MANIFEST_UNKNOWN"},
		{400, `{"errors":[{"code":"TAG_INVALID","message":"x"}]}`, 2, "TAG_INVALID"},
		{503, `{"errors":[{"code":"UNAVAILABLE","message":"x"}]}`, 1, "UNAVAILABLE"},
		{503, `{"errors":[{"code":"UNAVAILABLE","message":"x","detail":{"no_quorum":true}}]}`, 4, "NO_QUORUM"},
		{502, "a proxy's page", 1, "UNAVAILABLE"},
		{404, "a proxy's page", 1, "UNKNOWN"},
	} {
		refuseWith(t, c.status, c.body)
		wantFailure(t, "image show app:1 -o json", c.exit, c.code)
	}

	mistakes := []string{"nonsense -o json", "image show --nonsense -ojson", "repo rm -yo=json", "--output json x"}
	for _, line := range mistakes {
		wantFailure(t, line, cli.ExitUsage, "USAGE")
	}
	wantFailure(t, "repo ls --server http://127.0.0.1:1 -o json", cli.ExitFailure, "UNREACHABLE")
	wantFailure(t, "apply -f missing.yaml -o json", cli.ExitFailure, "FAILED")

	respondWith(t, []string{})
	wantFailure(t, "webhook show missing -o json", cli.ExitFailure, "NAME_UNKNOWN")
	if _, _, stderr := runCommandLine(t, "webhook show missing"); strings.Contains(stderr, "{") {
		t.Errorf("a failure without -o json printed %q, want no JSON", stderr)
	}
}

func TestIncompleteResultHasACodeToo(t *testing.T) {
	respondWith(t, map[string]any{"missing": []string{"node b"}})

	exit, stdout, stderr := runCommandLine(t, "access inventory -o json")
	if exit != cli.ExitFailure || !isOneObject(stdout) || !strings.Contains(stderr, `"code":"INCOMPLETE"`) {
		t.Errorf("an incomplete result exited with %d, and printed %s and %s, want one document on each stream",
			exit, stdout, stderr)
	}
}

func TestNodeWithOutdatedStateProvesNothingMissing(t *testing.T) {
	for reason, want := range map[string]struct {
		exit int
		code string
	}{model.StaleNoQuorum: {cli.ExitNoQuorum, "NO_QUORUM"}, model.StaleBehind: {cli.ExitFailure, "UNAVAILABLE"}} {
		// As on a real node, the responses of the registry API aren't marked.
		useStubNode(t, func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/api/") {
				w.Header().Set(model.HeaderStale, reason)
			}
			_, _ = io.WriteString(w, "null")
		})

		wantFailure(t, "repo show app -o json", want.exit, want.code)
		wantFailure(t, "image rm app:1 --yes -o json", want.exit, want.code)

		// These commands print their results even if they fail.
		for _, line := range []string{"export " + t.TempDir() + "/a.tar app:1", "scan run app:v* --exec true"} {
			exit, _, stderr := runCommandLine(t, line+" -o json")
			if exit != want.exit || !strings.Contains(stderr, `"code":"`+want.code) {
				t.Errorf("pier %s exited with %d and printed %s, want %d and %s", line, exit, stderr, want.exit, want.code)
			}
		}

		useStubNode(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(model.HeaderStale, reason)
			http.Error(w, `{"errors":[{"code":"DENIED","message":"x"}]}`, http.StatusForbidden)
		})
		wantFailure(t, "image tag app:1 stable -o json", want.exit, want.code)

		useStandardInput(t, "a password")
		wantFailure(t, "auth login -u ann --password-stdin -o json", want.exit, want.code)
	}
}

func TestEveryCommandExceptHealthExitsWith4WithoutAQuorum(t *testing.T) {
	refuseWith(t, 408, `{"errors":[{"code":"UNAVAILABLE","message":"x","detail":{"no_quorum":true}}]}`)
	wantFailure(t, "health -o json", cli.ExitFailure, "NO_QUORUM")

	lines := []string{"image tag app:1 stable", "robot add ci", "backup create " + t.TempDir() + " --allow-ephemeral"}
	for command, check := range negativeAnswers {
		lines = append(lines, command+" "+check.args)
	}
	for command, args := range dryRuns {
		needsFiles := strings.Contains(args, "$WORK") || strings.HasPrefix(command, "cluster ")
		asksNoNode := command == "access disable"
		if !needsFiles && !asksNoNode {
			lines = append(lines, command+" "+args+" --dry-run")
		}
	}

	for _, line := range lines {
		useStandardInput(t, "token")
		wantFailure(t, line+" -o json", cli.ExitNoQuorum, "NO_QUORUM")
	}
}

func TestErrorCodesAreStable(t *testing.T) {
	codes := golden.Inventory{}
	codes.Add("error codes", cli.ErrorCodes...)
	golden.Grows(t, "error-codes", codes, *update)

	page, err := os.ReadFile("../../docs/reference/conventions.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, code := range cli.ErrorCodes {
		if !strings.Contains(string(page), "| `"+code+"` |") {
			t.Errorf("docs/reference/conventions.md doesn't explain the error code %s", code)
		}
	}
}
