package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newGC() *cobra.Command {
	o := &controlOptions{}
	var confirm confirmFlags
	var now bool

	cmd := &cobra.Command{
		Use:   "gc [REPOSITORY]",
		Short: "Show how much space deleted images will free, or free it now",
		Long: "Every node removes deleted and replaced images automatically, once they can no longer be restored.\n" +
			"With --now, the nodes remove them immediately: in REPOSITORY, or in all repositories. That\n" +
			"needs the right admin.",
		Example: "  pier gc\n  pier gc --now team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if now {
				return o.collectGarbage(cmd, optionalArg(args), confirm)
			}

			_, err := callAndPrint(cmd, o, client.GetCollection, client.None{}, printGCStatus)
			return err
		},
	}

	o.addFlags(cmd)
	confirm.add(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "remove all images without a tag at once")

	return cmd
}

// collectGarbage runs garbage collection immediately in one repository, or in all repositories if repo is empty.
func (o *controlOptions) collectGarbage(cmd *cobra.Command, repo string, confirm confirmFlags) error {
	question := "This empties the trash and removes all images without a tag, also those in use by digest. " +
		"It can't be undone, and pushes under way may have to send layers again. Go on?"
	if err := confirm.ask(cmd, question); err != nil {
		return err
	}

	_, err := callAndPrint(cmd, o, client.Collect, client.CollectRequest{Repository: repo}, printGCResult)
	return err
}

func printGCStatus(w io.Writer, c client.Collection) {
	fmt.Fprint(w, "Collection runs by itself. ")
	if c.Since.IsZero() {
		fmt.Fprintln(w, "It has freed nothing yet.")
	} else {
		fmt.Fprintf(w, "It has freed %s since %s.\n", size(c.Freed), localTime(c.Since))
	}

	if len(c.Next) == 0 {
		fmt.Fprintln(w, "Nothing waits to be removed.")
		return
	}

	fmt.Fprintln(w, "\nREMOVED ON\tSIZE\tMOSTLY IN")
	for _, r := range c.Next {
		fmt.Fprintf(w, "%s\t%s\t%s\n", day(r.When), size(r.Bytes), r.Repository)
	}

	fmt.Fprintln(w, "\nTo free it now: pier gc --now [REPOSITORY]")
}

func printGCResult(w io.Writer, c client.Collected) {
	fmt.Fprintf(w, "freed %s on each node\n", size(c.Freed))
	if len(c.Waiting) > 0 {
		fmt.Fprintf(w, "%s did not answer, and will remove the files later\n", strings.Join(c.Waiting, ", "))
	}
}
