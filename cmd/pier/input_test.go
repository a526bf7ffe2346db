package main

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
)

// meaningfulWhenEmpty lists the flags for which an empty value has a meaning of its own. So do --output, --server and
// the settings of a node.
var meaningfulWhenEmpty = map[string][]string{
	"pier backup restore": {"blob-dir"},
	"pier policy show":    {"namespace"},
	"pier repo set":       {"description", "readme-file"},
	"pier robot set":      {"login"},
	"pier upstream set":   client.UpstreamSettingNames,
	"pier webhook set":    {"format", "repository", "tag", "type", "registry", "header-file", "ca"},
	// These commands refuse an empty rule by themselves; see TestIgnoredInputIsRefused.
	"pier policy set":  client.RuleNames,
	"pier policy test": client.RuleNames,
}

// pathOf returns the arguments that select a command.
func pathOf(cmd *cobra.Command) []string { return strings.Fields(cmd.CommandPath())[1:] }

// flagsOf returns a command's own flags and the inherited ones.
func flagsOf(cmd *cobra.Command) []*pflag.Flag {
	cmd.InheritedFlags() // As a side effect, this call adds the inherited flags to cmd.Flags.

	var all []*pflag.Flag
	cmd.Flags().VisitAll(func(flag *pflag.Flag) { all = append(all, flag) })
	return all
}

func TestNoFlagLosesAValue(t *testing.T) {
	settings := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.AddFlags(settings)

	root := newRoot()
	for _, cmd := range commandsBelow(root) {
		if cmd.Name() == "serve" {
			continue
		}

		isRefused := func(options ...string) bool { return cli.CheckFlags(root, append(pathOf(cmd), options...)) != nil }
		for _, flag := range flagsOf(cmd) {
			option := "--" + flag.Name + "="
			isSetting := cmd.Name() == "init" && settings.Lookup(flag.Name) != nil
			isCommon := flag.Name == "output" || flag.Name == "server"

			mayBeEmpty := isSetting || isCommon || slices.Contains(meaningfulWhenEmpty[cmd.CommandPath()], flag.Name)
			if got := isRefused(option); got == mayBeEmpty {
				t.Errorf("`%s %s` is refused = %t, want %t", cmd.CommandPath(), option, got, !got)
			}

			isList := slices.Contains([]string{"strings", "stringSlice", "stringArray"}, flag.Value.Type())
			if got := isRefused(option+"1", option+"2"); got == isList {
				t.Errorf("`%s` with two values of --%s is refused = %t, want %t", cmd.CommandPath(), flag.Name, got, !got)
			}
		}
	}
}

func TestNoCommandTakesAnEmptyArgument(t *testing.T) {
	for _, cmd := range commandsBelow(newRoot()) {
		for _, args := range [][]string{{""}, {"a", ""}, {"a", "b", ""}} {
			isSearchText := cmd.CommandPath() == "pier scan find" && len(args) == 1
			if cmd.ValidateArgs(args) == nil && !isSearchText {
				t.Errorf("`%s` accepts the arguments %q, want a usage error", cmd.CommandPath(), args)
			}
		}
	}
}

func TestIgnoredInputIsRefused(t *testing.T) {
	useStubNode(t, func(w http.ResponseWriter, r *http.Request) { http.NotFound(w, r) })

	for line, want := range map[string]string{
		"image rm app:@sha256:0123456789ab --yes":                             "empty tag or digest",
		"image rm app:v1@ --yes":                                              "empty tag or digest",
		"trash restore app: --since 1h":                                       "empty tag or digest",
		"scan run app:":                                                       "empty tag or digest",
		"repo ls 127.0.0.1:5000/":                                             "no repository name",
		"image rollback app:v1@sha256:0123456789ab":                           "with --to",
		"audit events --tag=, --tag v1":                                       "--tag is empty",
		"audit events --tags=":                                                "--tag is empty",
		"policy set ci --keep-last 0":                                         "pier policy unset",
		"policy set ci --immutable=":                                          "pier policy unset",
		"policy set ci --quota=":                                              "pier policy unset",
		"backup create ./b --keep 7d,3d":                                      "only one number",
		"cluster ok-to-stop a --timeout=-1s":                                  "--timeout",
		"upstream add a.io --offline --url b.io":                              "leave out --url",
		"import https://a.io --full-names":                                    "only to files",
		"repo set app --description caf\xe9":                                  "UTF-8",
		"backup create ~/saved":                                               "replaced ~",
		"dev --data-dir=~/pier":                                               "replaced ~",
		"backup create - --keep 7d":                                           "--keep needs a directory",
		"backup create ./b --keep 7d --keep 4w":                               "given twice",
		"user add ann --provider corp --password-stdin":                       "[password-stdin provider] were all set",
		"access provider add oidc corp --map a=x --map a=y":                   "both x and y",
		"auth login --oidc -u ann":                                            "use only one of",
		"auth login --oidc --password-stdin":                                  "use no password",
		"auth login --oidc --port 0":                                          "above 0",
		"auth login -u ann --port 80":                                         "use --port with --oidc",
		"access provider test corp --user ann --lookup-only --password-stdin": "were all set",
	} {
		if code, _, stderr := runCommandLine(t, line); code != cli.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("pier %s exits with %d and prints %q, want a usage error with %q", line, code, stderr, want)
		}
	}
}
