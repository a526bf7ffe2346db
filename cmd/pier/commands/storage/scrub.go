package storage

import (
	"fmt"
	"io"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newScrub returns the `pier storage scrub` command.
func newScrub() *cobra.Command {
	s := &cli.Session{}
	var now bool
	var request client.ScrubRequest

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
			"  MISSING  The number of layers that the node still has to copy.\n\n" +
			"With a bucket, --now also makes the leader compare the bucket's listing with the state. Only\n" +
			"--read-bucket finds damaged objects. It downloads them all, and doesn't resume after a restart.",
		Example: "  pier storage scrub\n  pier storage scrub --now",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if now || request.ReadBucket {
				_, err := s.CallAndPrint(client.StartScrub, request, printScrubStarted)
				return err
			}

			_, err := s.CallAndPrint(client.GetScrub, client.None{}, printScrub)
			return err
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "start a check on all nodes now; it runs in the background")
	cmd.Flags().BoolVar(&request.ReadBucket, "read-bucket", false, "like --now, but also read every object in the bucket")

	return cmd
}

func printScrubStarted(w io.Writer, nodes []client.Scrub) {
	printScrub(w, nodes)
	fmt.Fprintln(w, "\nThe check runs in the background; `pier storage scrub` shows how far it is.")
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

	for _, n := range nodes {
		if n.Failure != "" {
			fmt.Fprintf(w, "\n%s couldn't check everything: %s\n", n.Node, cli.CleanLine(n.Failure))
		}
	}

	hasBucket, isChecked := false, false
	for _, n := range nodes {
		if n.Bucket == nil {
			continue
		}

		hasBucket = true
		if !n.Bucket.Began.IsZero() {
			isChecked = true
			fmt.Fprintf(w, "\n%s began to check the bucket %s: %s\n", n.Node, cli.Ago(n.Bucket.Began), describeScrub(n.Bucket))
		}
	}
	if hasBucket && !isChecked {
		fmt.Fprintln(w, "\nThese figures don't cover the layers in the bucket; `pier storage scrub --now` lists those.")
	}
}

func describeScrub(scrub *client.BucketScrub) string {
	progress := "done"
	if scrub.Ended.IsZero() {
		progress = "running"
	} else if scrub.Error != "" {
		progress = "incomplete (" + cli.CleanLine(scrub.Error) + ")"
	}

	coverage := "only --read-bucket reads their content"
	if scrub.Reads {
		coverage = fmt.Sprintf("%d were read, and %d skipped", scrub.Read, scrub.Unread)
	}
	return fmt.Sprintf("%s; %d of %d objects were missing or damaged; %s", progress, scrub.Lost, scrub.Objects, coverage)
}
