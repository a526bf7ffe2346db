package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"sync"
	"text/tabwriter"

	"github.com/spf13/cobra"
)

// output holds the --output flag, and prints a command's result as text or JSON accordingly.
type output struct {
	// cmd is the running command. It is set after the command line has been parsed, and before the command runs.
	cmd *cobra.Command
	// format is the value of --output: "json", or "" for text.
	format string
}

// Context returns the context of the running command, which an interrupt cancels.
func (o *output) Context() context.Context { return o.cmd.Context() }

func (o *output) addFlags(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVarP(&o.format, "output", "o", "", "output format: json")
	completeFlag(cmd, "output", "json")
	cmd.PersistentPreRunE = func(running *cobra.Command, _ []string) error {
		o.cmd = running
		return o.checkFormat()
	}
}

// completeFlag lets shells complete a flag with a fixed list of values. The flag must already be defined.
func completeFlag(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

func (o *output) checkFormat() error {
	if o.format != "" && o.format != "json" {
		return usageError("-o %s: want json", o.format)
	}
	return nil
}

// show prints v if the output format is JSON. Otherwise it prints a line that is formatted as by fmt.Printf.
func (o *output) show(v any, line string, args ...any) error {
	return o.print(v, func(w io.Writer) { fmt.Fprintf(w, line+"\n", args...) })
}

// print prints v if the output format is JSON. Otherwise it calls printText, and aligns the tab-separated columns in
// the text that printText writes.
func (o *output) print(v any, printText func(w io.Writer)) error {
	if o.format == "json" {
		// An empty list is [] rather than null, so that scripts can iterate over it.
		if value := reflect.ValueOf(v); value.Kind() == reflect.Slice && value.IsNil() {
			v = []any{}
		}

		enc := json.NewEncoder(o.cmd.OutOrStdout())
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}

	table := tabwriter.NewWriter(o.cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
	printText(table)
	return table.Flush()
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
