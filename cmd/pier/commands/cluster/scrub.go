package cluster

import (
	"fmt"
	"io"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewScrub returns the `pier scrub` command.
func NewScrub() *cobra.Command {
	s := &cli.Session{}
	var now bool

	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Show the progress of the check for damaged layers, or start a check",
		Long: "Each node verifies all its layers and manifests once every 30 days, and repairs damaged ones from\n" +
			"the replicas on other nodes. A check that you start with --now resumes after a restart. The FILES\n" +
			"and DAMAGED columns count from the time when the node started.\n\n" +
			"  DONE     The progress of the current check.\n" +
			"  CHECKED  When the last check with --now ended. It isn't updated if the node couldn't check or\n" +
			"           repair everything; the node's log says why.\n" +
			"  FILES    The number of layers checked.\n" +
			"  DAMAGED  The number of damaged layers and manifests found.\n" +
			"  MISSING  The number of layers that the node still has to copy.",
		Example: "  pier scrub\n  pier scrub --now",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if now {
				_, err := cli.CallAndPrint(s, client.StartScrub, client.None{}, printScrubStarted)
				return err
			}

			_, err := cli.CallAndPrint(s, client.GetScrub, client.None{}, printScrub)
			return err
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "start a check on all nodes now; it runs in the background")

	return cmd
}

func printScrubStarted(w io.Writer, nodes []client.Scrub) {
	printScrub(w, nodes)
	fmt.Fprintln(w, "\nThe check runs in the background; `pier scrub` shows how far it is.")
}

func printScrub(w io.Writer, nodes []client.Scrub) {
	fmt.Fprintln(w, "NODE\tDONE\tCHECKED\tFILES\tDAMAGED\tMISSING")
	for _, n := range nodes {
		if n.Error != "" {
			fmt.Fprintf(w, "%s\tdoes not answer: %s\n", n.Node, n.Error)
			continue
		}
		fmt.Fprintf(w, "%s\t%.0f%%\t%s\t%s\t%d\t%d\n", n.Node, 100*n.Done, cli.Ago(n.Checked), humanize.Comma(n.Files),
			n.Damaged, n.Missing)
	}
}
