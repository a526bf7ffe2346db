package storage

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/model"
	"pier/internal/wait"
)

// newBucket returns the `pier storage bucket` command.
func newBucket() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:   "bucket",
		Short: "Keep the layers in an S3 bucket, or show its state",
		Long: "With a bucket, layers move to S3 soon after a push, and the nodes' disks become a cache. The bucket\n" +
			"also gets snapshots, from which `pier backup restore` can restore the registry.",
		Example: "  pier storage bucket show",
	}

	show := &cobra.Command{
		Use:     "show",
		Short:   "Show the bucket and its state",
		Example: "  pier storage bucket show",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := s.CallAndPrint(client.GetBucket, client.BucketQuery{Check: true}, printBucket)
			return err
		},
	}

	pause := &cobra.Command{
		Use:     "pause",
		Short:   "Stop writing to the bucket and deleting from it",
		Example: "  pier storage bucket pause",
		Args:    cobra.NoArgs,
		RunE: s.RunQuery(client.PauseBucket,
			cli.PrintLine("paused the bucket; new layers stay on the disks until `pier storage bucket resume`")),
	}

	cli.Group(cmd, show, newBucketSet(s), newBucketSync(s), pause, newBucketResume(s), newBucketRemove(s))
	s.AddFlags(cmd)
	return cmd
}

func printBucket(w io.Writer, b client.Bucket) {
	if b.Mode == "" {
		fmt.Fprintln(w, "the registry has no bucket, so all layers are on the nodes' disks")
		return
	}

	fmt.Fprintf(w, "%s is %s: %s stored, %s waiting, %s to be deleted\n",
		b.URL, b.Mode, cli.FormatSize(b.Stored.Bytes), cli.FormatSize(b.Waiting.Bytes), cli.FormatSize(b.Retired.Bytes))

	if b.Snapshot.IsZero() {
		fmt.Fprintln(w, "this cluster has taken no snapshot yet")
	} else {
		age := max(time.Since(b.Snapshot), time.Second)
		fmt.Fprintln(w, "the last snapshot is", humanize.RelTime(b.Snapshot, b.Snapshot.Add(age), "old", ""))
	}

	if b.SnapshotLacks > 0 {
		fmt.Fprintln(w, describeIncomplete(b))
	}
	if b.Redirect != "" {
		fmt.Fprintln(w, "clients download large layers from", b.Redirect)
	}
	if b.Reason != "" {
		fmt.Fprintf(w, "%s; `pier storage bucket resume` lets this cluster write again\n", b.Reason)
	}
	for _, problem := range problemsOf(b) {
		fmt.Fprintln(w, "  -", problem)
	}
}

// describeIncomplete says what the newest snapshot lacks.
func describeIncomplete(b client.Bucket) string {
	text := "the snapshot lacks " + cli.Counted(b.SnapshotLacks, "blob")
	if len(b.Incomplete) > 0 {
		text += ", so it can't restore " + strings.Join(b.Incomplete, ", ")
	}
	return text + "; see `pier doctor`"
}

func problemsOf(b client.Bucket) []string {
	if b.Suspect.Count == 0 {
		return b.Faults
	}
	return append(b.Faults, cli.Counted(int(b.Suspect.Count), "object")+" may be missing or damaged; see `pier doctor`")
}

func addLocationFlags(cmd *cobra.Command, location *client.BucketLocation) {
	flags := cmd.Flags()
	flags.StringVar(&location.Endpoint, "endpoint", "", "`URL` of the S3 server (default: the node's AWS_ENDPOINT_URL)")
	flags.StringVar(&location.Region, "region", "", "the bucket's region (default: the node's AWS_REGION)")
	flags.StringVar(&location.Addressing, "addressing", "", "how requests name the bucket: path or virtual")
	flags.StringVar(&location.Redirect, "redirect", "",
		"let clients download large layers from the bucket, or from its public `ENDPOINT`; off ends that")
	flags.Lookup("redirect").NoOptDefVal = "on"
}

func newBucketSet(s *cli.Session) *cobra.Command {
	var request client.BucketRequest

	cmd := &cobra.Command{
		Use:   "set s3://BUCKET/PREFIX",
		Short: "Move the layers to a bucket, or change its settings",
		Long: "Every node needs credentials in its environment, and tests the bucket first. The prefix must be\n" +
			"empty. The layers move in the background; `pier storage bucket sync` shows the progress.",
		Example: "  pier storage bucket set s3://images/pier --endpoint https://ceph.lan --encrypt-to age1…",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.URL = args[0]
			_, err := s.CallAndPrint(client.SetBucket, request, printBucket)
			return err
		},
	}

	addLocationFlags(cmd, &request.BucketLocation)
	cmd.Flags().StringArrayVar(&request.EncryptTo, "encrypt-to", nil, "encrypt the snapshots to this age `RECIPIENT`")
	cmd.Flags().BoolVar(&request.InClear, "in-clear", false, "don't encrypt the snapshots, which contain credentials")
	return cmd
}

func newBucketSync(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "sync",
		Short: "Wait until all earlier pushes can be restored from the bucket",
		Long: "The command fails if the bucket is paused, if a fault stops all progress for a minute, or if the\n" +
			"snapshot lacks a layer. It needs the backup and monitor permissions.",
		Example: "  pier storage bucket sync",
		Args:    cobra.NoArgs,
		RunE:    s.Bind(syncBucket),
	}
}

func syncBucket(s *cli.Session, _ []string) error {
	asked, err := s.Call(client.SyncBucket, client.None{})
	if err != nil {
		return err
	}

	isDone := func(b client.Bucket) bool { return b.Synced >= asked.Requested }
	moved := func(b client.Bucket) (int64, int64) { return b.Stored.Bytes, b.Stored.Bytes + b.Waiting.Bytes }

	last, err := followBucket(s, model.BucketActive, isDone, moved)
	if err != nil {
		return err
	}
	if last.SnapshotLacks > 0 {
		return errors.New(describeIncomplete(last))
	}
	return s.Show(last, "all earlier pushes can be restored from %s/snapshots", last.URL)
}

// followBucket shows the progress of work in the background. It gives up if the bucket leaves the given mode, or has
// had problems and no progress for a minute.
func followBucket(
	s *cli.Session, mode model.BucketMode, isDone func(client.Bucket) bool, moved func(client.Bucket) (done, total int64),
) (client.Bucket, error) {
	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	lastGood := time.Now()
	var lastDone int64

	for {
		b, err := s.Call(client.GetBucket, client.BucketQuery{})
		if err != nil || isDone(b) {
			return b, err
		}
		if b.Mode != string(mode) {
			return b, fmt.Errorf("the bucket is no longer %s; see `pier storage bucket show`", mode)
		}

		done, total := moved(b)
		bar.Bytes(done, total)

		problems := problemsOf(b)
		if len(problems) == 0 || done != lastDone {
			lastGood = time.Now()
			lastDone = done
		}
		if time.Since(lastGood) > time.Minute {
			return b, fmt.Errorf("the cluster keeps trying, but makes no progress: %s", strings.Join(problems, "; "))
		}

		if err := wait.Sleep(s.Context(), time.Second); err != nil {
			return b, err
		}
	}
}

func newBucketResume(s *cli.Session) *cobra.Command {
	var location client.BucketLocation

	cmd := &cobra.Command{
		Use:   "resume [s3://BUCKET/PREFIX]",
		Short: "Take over the paused bucket or a copy of it, or move on from a lost bucket",
		Long: "Only one cluster can use a bucket, so stop any other one first. The command compares the bucket\n" +
			"with this cluster's state, and names the images that are incomplete. Objects that this cluster\n" +
			"doesn't know are deleted after a week, or by `pier storage gc --now`. The command also cancels\n" +
			"`pier storage bucket rm`.\n\n" +
			"If the bucket can't be read, the prefix may also be empty. The nodes then upload the layers that\n" +
			"they still have.",
		Example: "  pier storage bucket resume\n  pier storage bucket resume s3://images/pier --endpoint https://new.lan",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			location.URL = cli.OptionalArg(args)

			_, err := s.CallAndPrint(client.ResumeBucket, location, func(w io.Writer, found client.Takeover) {
				fmt.Fprintln(w, strings.Join(append(describeTakeover(found), "the bucket is active"), "\n"))
			})
			return err
		},
	}
	addLocationFlags(cmd, &location)

	return s.AsksAbout(func(s *cli.Session, args []string) (cli.Effect, error) {
		location.URL = cli.OptionalArg(args)
		found, err := s.Call(client.PlanTakeover, location)

		return cli.Effect{
			Details:  describeTakeover(found),
			Summary:  "this cluster would take over the bucket, and later delete the objects that it doesn't know",
			Question: "Take it over?",
			Preview:  found,
		}, err
	}, cmd)
}

func describeTakeover(found client.Takeover) []string {
	var lines []string
	if found.Notices > 0 {
		lines = append(lines, "another cluster, or a later state of this one, has used the bucket")
	}
	if found.Missing > 0 {
		lines = append(lines, "the bucket lacks, or is about to lose, "+cli.Counted(found.Missing, "object"))
	}
	if found.Unexamined > 0 {
		lines = append(lines, fmt.Sprintf("the images of %d of them aren't listed", found.Unexamined))
	}

	for _, image := range found.Incomplete {
		lines = append(lines, image+" is incomplete")
	}
	return lines
}

func newBucketRemove(s *cli.Session) *cobra.Command {
	describe := func(s *cli.Session, _ []string) (cli.Effect, error) {
		b, err := s.Call(client.GetBucket, client.BucketQuery{})
		summary := cli.FormatSize(b.Stored.Bytes) + " would move back to the disks, and the snapshots would end"
		changes := []cli.Change{{Action: "remove", Kind: "bucket", Name: b.URL, Bytes: &b.Stored.Bytes}}
		return cli.Effect{Summary: summary, Question: "Continue?", OnlyAtTerminal: true, Changes: changes}, err
	}

	return s.AsksAbout(describe, &cobra.Command{
		Use:     "rm",
		Short:   "Move the layers back to the disks, and stop using the bucket",
		Long:    "The move continues if you interrupt the command or restart a node. Pier deletes no objects.",
		Example: "  pier storage bucket rm",
		Args:    cobra.NoArgs,
		RunE:    s.Bind(removeBucket),
	})
}

func removeBucket(s *cli.Session, _ []string) error {
	if _, err := s.Call(client.RemoveBucket, client.None{}); err != nil {
		return err
	}

	// The progress is that of the node with the most left to fetch.
	moved := func(b client.Bucket) (int64, int64) {
		status, _ := s.Call(client.GetStatus, client.None{})

		var left int64
		for _, node := range status.Nodes {
			left = max(left, node.MissingBytes)
		}
		return max(0, b.Stored.Bytes-left), b.Stored.Bytes
	}

	last, err := followBucket(s, model.BucketLeaving, func(b client.Bucket) bool { return b.Mode == "" }, moved)
	if err != nil {
		return err
	}
	return s.Show(last, "all layers are on the disks; keep the objects if another cluster still uses them")
}
