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

// dryRuns has, for each command with --dry-run, the arguments with which it would change something in json.txt.
var dryRuns = map[string]string{
	"access disable":           "",
	"access provider add ldap": "directory --url ldaps://127.0.0.1:1 --base dc=x",
	"access provider add oidc": "corp --issuer https://corp.invalid --client-id other --replace",
	"access provider rm":       "corp",
	"apply":                    "-f $WORK/robots.yaml",
	"backup create":            "$WORK/backups",
	"backup restore":           "$WORK/backups example-shop/web --as restored",
	"cluster join":             "token --discard",
	"cluster leave":            "",
	"cluster rejoin":           "",
	"cluster remove":           "node1",
	"cluster secret drop":      "",
	"cluster secret rotate":    "",
	"export":                   "$WORK/all.tar example-shop/web",
	"image in-use rm":          "example-production",
	"image rm":                 "example-shop/web:latest",
	"image rollback":           "example-shop/web:latest",
	"import":                   "$WORK/backups/images/example-shop+web --as imported",
	"namespace add":            "new --owner example-alice",
	"namespace rm":             "empty",
	"policy rm":                "example-shop/**",
	"policy run":               "",
	"policy set":               "example-shop/** --keep-last 2",
	"policy signer rm":         "spare",
	"policy signer set":        "spare --key $WORK/spare.pub",
	"policy unset":             "example-shop/** keep-last",
	"repo mv":                  "example-shop/web moved",
	"repo rm":                  "example-shop/web",
	"robot rm":                 "example-scanner",
	"robot rotate":             "example-scanner",
	"robot set":                "example-scanner --login other",
	"robot trust rm":           "jobs",
	"scan run":                 "example-shop/web:latest --exec true",
	"storage bucket rm":        "",
	"storage gc":               "--now",
	"trash empty":              "",
	"trash restore":            "example-shop/web:pr-411",
	"upstream add":             "quay.io --offline",
	"upstream rm":              "registry.example",
	"upstream set":             "registry.example --delay 1d",
	"user password":            "example-alice",
	"user rm":                  "example-alice",
	"user unbind":              "example-alice",
	"webhook rm":               "example-deploy",
}

// otherDryRuns gives the reason why json.txt can't check each of the remaining commands with --dry-run.
var otherDryRuns = map[string]string{
	"auth token rm":         "only a user who is logged in can add a token",
	"cluster finalize":      "it needs an upgrade",
	"cluster recover":       "it needs a stopped node, so the script checks it last",
	"image in-use set":      "it reads standard input",
	"setup":                 "it prints no JSON",
	"storage bucket resume": "it needs a bucket",
	"upstream sync":         "it needs a scheduled sync",
}

// dryRunsPrintData implements the script command `dry-runs-print-data`, which checks every command with --dry-run.
func dryRunsPrintData(ts *testscript.TestScript, _ bool, _ []string) {
	var failures []string
	for _, cmd := range commandsBelow(newRoot()) {
		command := strings.Join(pathOf(cmd), " ")
		if cmd.LocalFlags().Lookup("dry-run") == nil || otherDryRuns[command] != "" {
			continue
		}

		_, stdout, stderr := runForJSON(ts, command+" "+dryRuns[command]+" --dry-run")
		if !hasData(stdout) {
			failures = append(failures, "pier "+command+" --dry-run printed "+stdout+stderr)
		}
	}

	if len(failures) > 0 {
		ts.Fatalf("want data for the arguments in dryRuns, such as the Changes of a cli.Effect:\n%s",
			strings.Join(failures, "\n"))
	}
}

// hasData reports whether a text begins with a JSON value that says more than a summary and its details.
func hasData(text string) bool {
	var value any
	_ = json.NewDecoder(strings.NewReader(text)).Decode(&value) // The value stays nil if the text isn't JSON.

	switch value := value.(type) {
	case []any:
		return len(value) > 0
	case map[string]any:
		changes, _ := value["changes"].([]any)
		return len(changes) > 0 || (len(value) > 0 && value["summary"] == nil)
	}
	return false
}
