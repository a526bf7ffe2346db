package cli

import (
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
)

// addQuiet gives --quiet to a command that lists entries with names. All other commands reject the flag as unknown.
func addQuiet(cmd *cobra.Command) {
	listsNames := cmd.Name() == "ls"
	switch cmd.CommandPath() {
	case "pier status", "pier cluster status", "pier storage du":
		listsNames = true
	case "pier audit ls":
		listsNames = false
	}

	if listsNames {
		cmd.Flags().BoolP("quiet", "q", false, "print only the names, one on each line")
	}
}

// Quiet reports whether the user has asked for only the names in a list.
func (o *Output) Quiet() bool {
	quiet, _ := o.Cmd.Flags().GetBool("quiet") // A command without the flag isn't quiet.
	return quiet
}

// printNames prints each distinct name on its own line. It prints nothing if a script could take one name for several.
func printNames(w io.Writer, names []string) error {
	var lines strings.Builder
	seen := map[string]bool{}

	for _, name := range names {
		if name != CleanLine(name) || strings.ContainsFunc(name, unicode.IsSpace) {
			return fmt.Errorf("the name %q contains spaces or control characters; use -o json instead of -q", name)
		}
		if !seen[name] {
			seen[name] = true
			fmt.Fprintln(&lines, name)
		}
	}

	_, err := io.WriteString(w, lines.String())
	return err
}
