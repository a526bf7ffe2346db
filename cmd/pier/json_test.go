package main

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"pier/cmd/pier/cli"
)

// runForJSON runs a command line with -o json in this process, on the node in the script's $PIER_DATA_DIR. $WORK in the
// line stands for the script's directory.
func runForJSON(ts *testscript.TestScript, line string) (code int, stdout, stderr string) {
	args := strings.Fields(strings.ReplaceAll(line, "$WORK", ts.Getenv("WORK")))
	args = append(args, "-o", "json", "--data-dir", ts.MkAbs(ts.Getenv("PIER_DATA_DIR")))

	var out, errOut strings.Builder
	code = run(context.Background(), args, &out, &errOut)
	return code, out.String(), errOut.String()
}

func isOneObject(text string) bool {
	var object map[string]any
	return json.Unmarshal([]byte(text), &object) == nil && object != nil
}

// shownEntries has, for each noun with the verb show, the arguments that select one entry in json.txt.
var shownEntries = map[string]string{
	"access":          "example-scanner",
	"access provider": "corp",
	"backup":          "$WORK/backups",
	"cluster":         "",
	"cluster secret":  "",
	"group":           "example-developers",
	"image":           "example-shop/web:latest",
	"image in-use":    "example-production",
	"namespace":       "example-shop",
	"policy":          "example-payments/**",
	"policy signer":   "example-release",
	"repo":            "example-shop/web",
	"robot":           "example-scanner",
	"robot trust":     "jobs",
	"scan allowlist":  "EXAMPLE-2026-0003",
	"storage bucket":  "",
	"trash":           "example-shop/web",
	"upstream":        "registry.example",
	"user":            "example-admin",
	"webhook":         "example-deploy",
}

// nounsWithoutEntry lists the nouns for which json.txt has no entry to show: the audit log has only lines, an invite's
// ID is random, and only a user who is logged in can add a token.
var nounsWithoutEntry = []string{"audit", "auth token", "cluster invite"}

// showsPrintOneObject implements the script command `shows-print-one-object`, which checks the verb show of every noun.
func showsPrintOneObject(ts *testscript.TestScript, _ bool, _ []string) {
	for _, cmd := range commandsBelow(newRoot()) {
		if cli.Subcommand(cmd, "show") == nil {
			continue
		}
		noun := strings.Join(pathOf(cmd), " ")

		if code, stdout, _ := runForJSON(ts, noun+" show missing"); code == 0 {
			ts.Fatalf("pier %s show missing succeeded with %s, want it to fail", noun, stdout)
		}
		if code, stdout, _ := runForJSON(ts, noun+" show"); code == 0 && !isOneObject(stdout) {
			ts.Fatalf("pier %s show printed %s, want one object or a failure", noun, stdout)
		}
		if slices.Contains(nounsWithoutEntry, noun) {
			continue
		}

		if code, stdout, stderr := runForJSON(ts, noun+" show "+shownEntries[noun]); code != 0 || !isOneObject(stdout) {
			ts.Fatalf("pier %s show exited with %d and printed %s%s, want one object for the entry in shownEntries",
				noun, code, stdout, stderr)
		}
	}
}
