package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// These tables classify the commands by whether they ask for confirmation. Each maps a parent command to the names of
// its subcommands. Every command except ls and show must be in exactly one table.
var (
	// askingCommands must ask for confirmation, because they can delete or block images, or can't be undone.
	askingCommands = map[string]string{
		"pier":                     "apply",
		"pier storage":             "gc",
		"pier access":              "disable",
		"pier cluster":             "finalize join leave recover rejoin remove",
		"pier cluster secret":      "drop rotate",
		"pier image in-use":        "rm",
		"pier namespace":           "rm",
		"pier policy":              "rm run set unset",
		"pier access provider":     "rm",
		"pier access provider add": "ldap oidc",
		"pier repo":                "mv rm",
		"pier robot":               "rm rotate set",
		"pier robot trust":         "rm",
		"pier policy signer":       "rm set",
		"pier image":               "rm",
		"pier storage bucket":      "resume rm",
		"pier auth token":          "rm",
		"pier trash":               "empty",
		"pier upstream":            "rm set",
		"pier user":                "password rm unbind",
		"pier webhook":             "rm",
	}

	// harmlessCommands only read, only add, or make a change that another command takes back.
	harmlessCommands = map[string]string{
		"pier":                 "dev doctor export health import init kubelet-credentials serve setup status version",
		"pier audit":           "events",
		"pier auth":            "login logout whoami",
		"pier scan":            "find",
		"pier storage":         "du fsck scrub why",
		"pier access":          "enable explain grant inventory limits revoke",
		"pier scan allowlist":  "add rm",
		"pier cluster acme":    "renew",
		"pier backup":          "restore verify",
		"pier storage bucket":  "pause set sync",
		"pier cluster":         "ca compact drain ok-to-stop serve-stale set status transfer undrain",
		"pier cluster invite":  "add rm",
		"pier cluster secret":  "status",
		"pier group":           "add rm",
		"pier namespace":       "add",
		"pier policy":          "explain test",
		"pier access provider": "test",
		"pier repo":            "readme set",
		"pier robot":           "add disable enable extend",
		"pier robot trust":     "add test",
		"pier policy signer":   "add",
		"pier image":           "history rollback tag verify",
		"pier auth token":      "add print",
		"pier trash":           "restore",
		"pier upstream":        "accept add sync test unblock",
		"pier user":            "add disable enable import",
		"pier webhook":         "add deliveries pause replay resume set test",
	}

	// scheduledCommands replace the data of earlier runs, but don't ask for confirmation because they run unattended.
	scheduledCommands = map[string]string{
		"pier backup":       "create",
		"pier scan":         "run",
		"pier image in-use": "set",
	}
)

func isListedIn(table map[string]string, cmd *cobra.Command) bool {
	return slices.Contains(strings.Fields(table[cmd.Parent().CommandPath()]), cmd.Name())
}

func TestEveryCommandIsClassifiedByNeedForConfirmation(t *testing.T) {
	for _, cmd := range commandsBelow(newRoot()) {
		onlyLists := cmd.Name() == "ls" || cmd.Name() == "show"
		if !cmd.HasParent() || cli.TakesOnlyCommands(cmd) || onlyLists {
			continue
		}

		asks := isListedIn(askingCommands, cmd)
		neverAsks := isListedIn(harmlessCommands, cmd) || isListedIn(scheduledCommands, cmd)
		if asks == neverAsks {
			t.Errorf("`%s` is unclassified or classified twice, want it in exactly one of this file's confirmation tables",
				cmd.CommandPath())
		}

		if isListedIn(scheduledCommands, cmd) && cmd.Flag("dry-run") == nil {
			t.Errorf("`%s` lacks --dry-run, want that flag on every command that runs unattended", cmd.CommandPath())
		}

		hasFlags := cmd.Flag("yes") != nil && cmd.Flag("dry-run") != nil
		if asks && !hasFlags {
			t.Errorf("`%s` lacks --yes or --dry-run; use AsksAbout or AsksFirst", cmd.CommandPath())
		}
	}
}
