package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/doctor"
)

func newDoctor() *cobra.Command {
	o := &controlOptions{}
	all := false
	cmd := &cobra.Command{
		Use: "doctor", Short: "Find problems on all nodes and show how to fix them", Args: cobra.NoArgs,
		Long: "It checks certificates, access, files, disks, blobs, clocks and versions on all nodes.\n\n" +
			"Exit code: 0 no problem (but maybe warnings), 3 a problem, 1 no answer.",
		Example: "  pier doctor\n  pier doctor --all --data-dir /var/lib/pier\n  pier doctor -o json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if left := doctor.Left(o.dataDir); o.server == "" && left != nil {
				return exitUnless(false, exitDegraded, o.print(cmd, left, func(w io.Writer) { printFindings(w, left, all) }))
			}
			findings, err := callAndPrint(cmd, o, client.Diagnose, client.None{}, func(w io.Writer, findings []client.Finding) {
				printFindings(w, findings, all)
			})
			return exitUnless(!hasProblem(findings), exitDegraded, err)
		},
	}
	o.addFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "show passed checks too")
	return cmd
}

func hasProblem(found []client.Finding) bool {
	return slices.ContainsFunc(found, func(f client.Finding) bool { return f.Level == client.LevelProblem })
}

func printFindings(w io.Writer, findings []client.Finding, all bool) {
	count := map[string]int{}
	for _, f := range findings {
		count[f.Level]++
		if f.Level == client.LevelOK && !all {
			continue
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", f.Node, f.Check, f.Level, f.Message)
		if f.Remedy != "" {
			fmt.Fprintf(w, "\t\t\t  %s\n", f.Remedy)
		}
	}
	fmt.Fprintf(w, "%s, %s, %s\n", english.Plural(len(findings), "check", ""),
		english.Plural(count[client.LevelProblem], "problem", ""),
		english.Plural(count[client.LevelWarning], "warning", ""))
}
