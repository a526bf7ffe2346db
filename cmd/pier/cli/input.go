package cli

import (
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// checkVariables ends the error about an empty value, which usually comes from an unset shell variable.
const checkVariables = "check that your shell variables are set"

// allowsEmpty is the annotation that AllowEmpty gives a flag.
const allowsEmpty = "pier-allows-empty"

// AllowEmpty exempts flags from the rule that a value must not be empty. The command must then give an empty value a
// documented meaning, or refuse it with better advice.
func AllowEmpty(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		_ = flags.SetAnnotation(name, allowsEmpty, nil) // This fails only for an unknown flag.
	}
}

// CheckFlags returns a usage error if a command would silently lose a value on its command line: an empty value, which
// looks like a missing flag, or the first of two values of a flag that takes only one. It reads the command line
// itself, because parsing loses those values too. All other mistakes are left to cobra.
func CheckFlags(root *cobra.Command, args []string) error {
	cmd, rest, _ := root.Find(args)

	// A node's settings override each other by design, and an empty value turns a setting off.
	if cmd.CommandPath() == "pier serve" {
		return nil
	}

	var mistake error
	given := map[string]string{}
	_ = flagsOf(cmd).ParseAll(rest, func(flag *pflag.Flag, value string) error {
		mistake = checkFlagValue(flag, value, given)
		given[flag.Name] = value
		return mistake
	})

	return mistake
}

// flagsOf returns a silent parser for all flags that a command accepts.
func flagsOf(cmd *cobra.Command) *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.SetNormalizeFunc(cmd.Flags().GetNormalizeFunc())
	flags.AddFlagSet(cmd.Flags())
	flags.AddFlagSet(cmd.InheritedFlags())

	return flags
}

// checkFlagValue checks one occurrence of a flag. given has the values of the flags that precede it.
func checkFlagValue(flag *pflag.Flag, value string, given map[string]string) error {
	_, mayBeEmpty := flag.Annotations[allowsEmpty]
	if isEmpty(value) && !mayBeEmpty {
		return UsageError("--%s is empty; leave the flag out, or %s", flag.Name, checkVariables)
	}

	isFreeText := slices.Contains(freeTextFlags, flag.Name)
	if isFreeText && !utf8.ValidString(value) {
		return UsageError("--%s isn't UTF-8 text; check the encoding of your terminal or script", flag.Name)
	}
	if err := CheckPath(value); err != nil && !isFreeText {
		return err
	}

	earlier, isRepeated := given[flag.Name]
	if isRepeated && earlier != value && !takesList(flag) {
		return UsageError("--%s takes only one value, but is given twice", flag.Name)
	}

	return nil
}

// freeTextFlags names the flags whose values are prose, or commands for a shell.
var freeTextFlags = []string{"description", "reason", "exec"}

// CheckPath returns a usage error for a path with which a command would create a directory named ~.
func CheckPath(path string) error {
	if path == "~" || strings.HasPrefix(path, "~/") {
		return UsageError("%q: your shell hasn't replaced ~ with your home directory; write $HOME or the full path", path)
	}
	return nil
}

// isEmpty reports whether a value has nothing but the separators of a list.
func isEmpty(value string) bool {
	return strings.TrimSpace(strings.ReplaceAll(value, ",", "")) == ""
}

// takesList reports whether a flag collects its values. The settings of a node have the type "strings" if they do.
func takesList(flag *pflag.Flag) bool {
	_, isSlice := flag.Value.(pflag.SliceValue)
	return isSlice || flag.Value.Type() == "strings"
}

// checkArguments returns a usage error for an empty argument, or for an image name with an empty part. Commands would
// take the part for missing, and often select more than the user meant.
func checkArguments(cmd *cobra.Command, args []string) error {
	for i, arg := range args {
		kind := placeholder(cmd, i)

		switch {
		case kind == "TEXT": // An empty search text matches everything, as the help says.
		case isEmpty(arg):
			return UsageError("argument %d is empty; %s", i+1, checkVariables)
		case CheckPath(arg) != nil:
			return CheckPath(arg)
		case namesRepository(kind) && hasEmptyReference(arg):
			return UsageError("%q has an empty tag or digest; %s", arg, checkVariables)
		}
	}

	return nil
}

func hasEmptyReference(image string) bool {
	return strings.HasSuffix(image, ":") || strings.HasSuffix(image, "@") || strings.Contains(image, ":@")
}
