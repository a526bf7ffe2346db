package main

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/internal/units"
)

// output prints a command's answer as text or JSON.
type output struct{ format string }

func (o *output) addFlags(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVarP(&o.format, "output", "o", "", "output format: json")
	completeFlag(cmd, "output", "json")
	cmd.PersistentPreRunE = func(*cobra.Command, []string) error { return o.checkFormat() }
}

// completeFlag lets shells complete the values of an existing flag.
func completeFlag(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

func (o *output) checkFormat() error {
	if o.format != "" && o.format != "json" {
		return usageError("-o %s: want json", o.format)
	}
	return nil
}

// show prints v as JSON, or a line.
func (o *output) show(cmd *cobra.Command, v any, line string, args ...any) error {
	return o.print(cmd, v, func(w io.Writer) { fmt.Fprintf(w, line+"\n", args...) })
}

// print prints v as JSON, or what text writes. Tabs in the text separate columns.
func (o *output) print(cmd *cobra.Command, v any, text func(w io.Writer)) error {
	if o.format == "json" {
		enc := json.NewEncoder(cmd.OutOrStdout())
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	t := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
	text(t)
	return t.Flush()
}

const timeLayout = "2006-01-02 15:04 MST"

func localTime(t time.Time) string { return t.Local().Format(timeLayout) }

func size(n int64) string { return units.FormatSize(n) }

// counted returns a number with its noun, such as "1 tag" or "2 tags".
func counted(n int, noun string) string { return english.Plural(n, noun, "") }

// printWarnings returns a function that prints each warning of the registry once. It is safe for concurrent use.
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
