package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
)

// Output holds the --output flag, and prints a command's result as text or JSON accordingly.
type Output struct {
	// Cmd is the running command. It is set after the command line has been parsed, and before the command runs.
	Cmd *cobra.Command
	// Format is the value of --output: "json", "wide", or "" for text.
	Format string
}

// Context returns the context of the running command, which an interrupt cancels.
func (o *Output) Context() context.Context { return o.Cmd.Context() }

// AddFlags gives --output to a command that talks to no node, and to its subcommands.
func (o *Output) AddFlags(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVarP(&o.Format, "output", "o", "", "output format: json, or wide for complete tables")
	AllowEmpty(cmd.PersistentFlags(), "output") // The empty format is text.
	CompleteFlag(cmd, "output", "json", "wide")
	cmd.PersistentPreRunE = func(running *cobra.Command, _ []string) error {
		o.Cmd = running
		return o.checkFormat()
	}
}

// CompleteFlag lets shells complete a flag with a fixed list of values. The flag must already be defined.
func CompleteFlag(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

func (o *Output) checkFormat() error {
	if o.Format != "" && o.Format != "json" && o.Format != "wide" {
		return UsageError("-o %s: want json or wide", o.Format)
	}
	if o.Format != "" && o.Quiet() {
		return UsageError("use either -q or -o")
	}
	return nil
}

// Show prints v if the output format is JSON. Otherwise it prints a line that is formatted as by fmt.Printf.
func (o *Output) Show(v any, line string, args ...any) error {
	return o.Print(v, func(w io.Writer) { fmt.Fprintf(w, line+"\n", args...) })
}

// Print prints v if the output format is JSON. Otherwise it calls printText, and aligns the tab-separated columns in
// the text that printText writes. For a list, printText calls Header and Row.
func (o *Output) Print(v any, printText func(w io.Writer)) error {
	if o.Format == "json" {
		return o.printJSON(v)
	}

	out, width := terminalBehind(o.Cmd.OutOrStdout())
	p := &printer{hasColor: width > 0 && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"}
	p.plain = tabwriter.NewWriter(StripEscapes(&p.result), 0, 0, columnGap, ' ', 0)
	if o.FitsTerminal() {
		p.width = width
	}

	printText(p)
	if o.Quiet() {
		return printNames(out, p.names)
	}

	p.flush()
	if p.isShortened {
		fmt.Fprintln(&p.result, "(shortened; -o wide shows everything)")
	}

	_, err := p.result.WriteTo(out)
	return err
}

func (o *Output) printJSON(v any) error {
	list := reflect.ValueOf(v)

	switch {
	case list.Kind() != reflect.Slice:
	case o.IsListCalledAsShow():
		if err := wantOneEntry(o.Cmd, list.Len()); err != nil {
			return err
		}
		v = list.Index(0).Interface()
	case list.IsNil():
		v = []any{} // An empty list is [] rather than null, so that scripts can iterate over it.
	}

	enc := json.NewEncoder(o.Cmd.OutOrStdout())
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// NoteExpiry says when new credentials expire, unless they never do or the output is JSON. It writes to standard error,
// because scripts read the secret from standard output.
func (o *Output) NoteExpiry(name string, expires time.Time) {
	if !expires.IsZero() && o.Format != "json" {
		fmt.Fprintln(o.Cmd.ErrOrStderr(), name, "expires on", FormatTime(expires))
	}
}

// FitsTerminal reports whether tables are limited to the width of a terminal.
func (o *Output) FitsTerminal() bool {
	_, width := terminalBehind(o.Cmd.OutOrStdout())
	return width > 0 && o.Format == ""
}

// printWarnings returns a function that prints each distinct warning only once, and is safe for concurrent use.
func printWarnings(w io.Writer) func(text string) {
	var mu sync.Mutex
	printed := map[string]bool{}

	return func(text string) {
		mu.Lock()
		defer mu.Unlock()

		if !printed[text] {
			printed[text] = true
			fmt.Fprintln(w, "warning:", text)
		}
	}
}
