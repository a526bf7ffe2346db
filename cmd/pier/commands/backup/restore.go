package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"pier/api/backup"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/repair"
	"pier/internal/pattern"
	"pier/internal/s3"
	"pier/internal/shell"
	"pier/internal/units"
)

// restoreOptions holds the flags of `pier backup restore`. With a REPOSITORY argument, --data-dir selects a running
// node to talk to. Without that argument, --data-dir is the directory into which a new node is restored.
type restoreOptions struct {
	cli.Session
	keys          backup.Options
	at            string
	as            string
	withoutLayers bool
	blobDir       string
}

// newRestore returns the `pier backup restore` command.
func newRestore() *cobra.Command {
	o := &restoreOptions{}

	cmd := &cobra.Command{
		Use:   "restore TARGET [REPOSITORY]",
		Short: "Restore a whole registry, or one repository, from a backup",
		Long: "TARGET is the directory or the S3 URL of the backup. The command restores the newest backup. If TARGET\n" +
			"has the backups of several clusters, it lists them instead, and you choose one with --at.\n\n" +
			"Without REPOSITORY, the command restores the whole registry into an empty data directory. Start one\n" +
			"node with that directory. The node forms a new cluster, which other nodes can join as usual.\n\n" +
			"With REPOSITORY, which may be a pattern such as 'team/**', the command adds the images to the\n" +
			"running cluster, and uploads only the missing layers. If any of the tags already points at a\n" +
			"different image in the cluster, nothing is changed. The command says who can read the restored images,\n" +
			"and asks before they become public.",
		Example: "  pier backup restore /backup --data-dir /var/lib/pier\n" +
			"  pier backup restore /backup --data-dir /var/lib/pier --at 2026-12-18T09:30:00Z\n" +
			"  pier backup restore s3://bucket/pier --identity pier.key --data-dir /var/lib/pier\n" +
			"  pier backup restore /backup team/app --as team/app-old",
		Args: cobra.RangeArgs(1, 2),
		RunE: o.run,
	}

	o.AddFlags(cmd)
	addIdentity(cmd, &o.keys)
	cmd.Flag("data-dir").Usage = "data directory of the new node; with REPOSITORY, of a running node (PIER_DATA_DIR)"

	cmd.Flags().StringVar(&o.at, "at", "",
		"restore the newest backup that was made at or before this time (default: the newest)")
	cmd.Flags().StringVar(&o.blobDir, "blob-dir", config.FromEnvironment(os.Environ()).BlobDir,
		"directory for the new node's blobs on another disk (PIER_BLOB_DIR)")
	cli.AllowEmpty(cmd.Flags(), "blob-dir") // An empty directory overrides PIER_BLOB_DIR.
	cmd.Flags().StringVar(&o.as, "as", "", "restore the repository under another name")
	cmd.Flags().BoolVar(&o.withoutLayers, "without-layers", false,
		"restore only metadata; start the nodes with --blob-source TARGET to fetch the layers")
	cmd.Flags().BoolVar(&o.keys.Unauthenticated, "allow-unauthenticated", false,
		"restore a bucket's snapshot even if the secret in PIER_CLUSTER_SECRET_FILE doesn't authenticate it")

	return o.AsksFirst(cmd)
}

func (o *restoreOptions) run(cmd *cobra.Command, args []string) error {
	before, err := o.parseAt()
	if err != nil {
		return err
	}
	if o.DryRun && len(args) == 1 {
		return cli.UsageError("--dry-run needs a REPOSITORY; `pier backup verify` checks a whole backup")
	}
	if err := o.check(args); err != nil {
		return err
	}

	// The directories may come from the environment, which cli.CheckFlags doesn't see.
	if err := cmp.Or(cli.CheckPath(o.DataDir), cli.CheckPath(o.blobDir)); err != nil {
		return err
	}

	o.keys.SnapshotKeys, o.keys.OldSnapshotKeys = snapshotKeys(o.DataDir)
	from, err := openBackups(args[0], o.keys)
	if err != nil {
		return withTrashHint(err, args[0])
	}

	point, err := from.Choose(cmd.Context(), before)
	if ambiguous, ok := errors.AsType[*backup.AmbiguousError](err); ok {
		return askForTime(args[0], ambiguous.Candidates)
	}
	if err != nil {
		return withTrashHint(err, args[0])
	}

	if len(args) == 1 {
		return o.restoreAll(from, point, args[0])
	}

	return o.restoreRepositories(from, point, args[1])
}

// askForTime returns the usage error that lists the backups between which only the user can choose.
func askForTime(target string, candidates []backup.Point) error {
	var choices strings.Builder
	for _, point := range candidates {
		contents := "a damaged summary, of an unknown cluster"
		if !point.Damaged {
			cluster := cmp.Or(point.Cluster, "without an ID")
			contents = fmt.Sprintf("%s, of the cluster %.36s", cli.DescribeContents(point.Repositories, point.Tags), cluster)
		}
		fmt.Fprintf(&choices, "\n  --at %s  %s", point.Time.Format(time.RFC3339), contents)
	}

	return cli.UsageError("%s may have the backups of several clusters, so choose one by its exact time with --at. "+
		"These are the newest of each:%s", target, choices.String())
}

// withTrashHint adds a hint to the error about a missing backup, if the target looks like the name of an image.
func withTrashHint(err error, target string) error {
	img := cli.ParseImage(target)
	namesImage := img.Tag != "" || (img.Digest != "" && !strings.Contains(img.Digest, "/"))
	isExplicitPath := filepath.IsAbs(target) || strings.HasPrefix(target, ".")
	if !namesImage || isExplicitPath || !isDirectoryTarget(target) || !cli.IsMissing(target) {
		return err
	}

	return cli.UsageError("%w; to restore a deleted image instead of a backup, run `pier trash restore %s`",
		err, shell.Quote(target))
}

// parseAt returns the time in the --at flag, or the zero time if the flag is missing.
func (o *restoreOptions) parseAt() (time.Time, error) {
	if o.at == "" {
		return time.Time{}, nil
	}

	at, err := units.ParseAsOf(o.at, time.Now())
	if errors.Is(err, units.ErrZone) {
		return time.Time{}, cli.UsageError("--at %s: %w", o.at, err)
	}
	if err != nil {
		return time.Time{}, cli.UsageError("--at %s: want a time as `pier backup ls` prints it, a date, or an age", o.at)
	}

	return at, nil
}

// check returns a usage error if the repository pattern is invalid, or if a flag doesn't apply to this kind of restore.
func (o *restoreOptions) check(args []string) error {
	if len(args) == 1 {
		for _, name := range []string{"as", "server"} {
			if o.Cmd.Flag(name).Changed {
				return cli.UsageError("--%s needs a repository: pier backup restore TARGET REPOSITORY", name)
			}
		}
		return nil
	}

	if o.withoutLayers {
		return cli.UsageError("--without-layers is only for a new cluster; leave REPOSITORY out")
	}
	if o.Cmd.Flag("blob-dir").Changed {
		return cli.UsageError("--blob-dir is only for a new cluster; leave REPOSITORY out")
	}

	selected, err := pattern.Parse(args[1])
	if err != nil {
		return cli.UsageError("%v", err)
	}
	if !selected.IsLiteral() && o.as != "" {
		return cli.UsageError("--as needs a single repository, not the pattern %q", args[1])
	}

	return nil
}

// restoreAll restores a whole backup into the data directory of a new node. target is the backup's location as the user
// has typed it.
func (o *restoreOptions) restoreAll(from *backup.Target, point backup.Point, target string) error {
	var lost []digest.Digest
	err := repair.Restore(o.DataDir, o.blobDir, func(state string, blob backup.Paths) (err error) {
		if o.withoutLayers {
			blob = nil
		}

		bar := cli.NewProgress(o.Cmd)
		defer bar.Clear()
		from.OnStep = bar.Update

		lost, err = from.Restore(o.Context(), point, state, blob, bar.Bytes)
		return err
	})
	if err != nil {
		return cli.OrInterrupted(o.Cmd, err, "run the command again to restore the rest")
	}

	for _, layer := range lost {
		fmt.Fprintf(o.Cmd.ErrOrStderr(), "%s is missing or damaged in the backup; push its images again\n", layer)
	}

	contents := cli.DescribeContents(point.Repositories, point.Tags)
	if point.Damaged {
		contents = "a backup with a damaged summary"
	}

	result := restoredCluster{Point: point, Authenticated: from.IsAuthenticated(point), NextSteps: o.nextSteps(target)}
	err = o.Print(result, func(w io.Writer) {
		fmt.Fprintf(w, "restored %s as of %s into %s\n", contents, cli.FormatTime(point.Time), cli.AbsolutePath(o.DataDir))
		fmt.Fprintln(w, describeAuthentication(from, point))
		fmt.Fprintln(w, "What is left to do:")
		for _, step := range result.NextSteps {
			fmt.Fprintln(w, "  -", step)
		}
	})
	return cli.ExitUnless(len(lost) == 0, cli.ExitFailure, err)
}

func describeAuthentication(from *backup.Target, point backup.Point) string {
	switch {
	case from.IsAuthenticated(point):
		return "The cluster secret has authenticated this snapshot."
	case point.MAC != nil:
		return "This snapshot isn't authenticated by the current cluster secret. If it is newer than the last rotation, " +
			"it may be forged."
	}
	return "This backup isn't authenticated, so you are trusting everyone who could write to its target."
}

// restoredCluster is the result of restoring a whole registry.
type restoredCluster struct {
	backup.Point
	Authenticated bool     `json:"authenticated"`
	NextSteps     []string `json:"next_steps"`
}

// nextSteps lists what the user has to do before the restored cluster can replace the old one.
func (o *restoreOptions) nextSteps(target string) []string {
	var steps []string

	secretFile := config.FromEnvironment(os.Environ()).ClusterSecretFile
	if secretFile == "" {
		secretFile = filepath.Join(o.DataDir, datadir.SecretFile)
	}
	if cli.IsMissing(secretFile) {
		steps = append(steps, "copy the old cluster secret to "+secretFile+"; without it, everyone must log in again, "+
			"and with --tls auto, each client must run `pier setup` again")
	}

	steps = append(steps,
		"start a node with "+o.serveFlags(target),
		"add the other nodes with empty data directories, and run `pier doctor`")

	if bucket, _ := repair.BucketSettings(o.DataDir); bucket.URL != "" {
		steps = append(steps,
			fmt.Sprintf("give every node the cluster secret, and credentials for %s at %s; the nodes read the layers "+
				"from there, even if you have restored from a copy", bucket.URL, bucket.Endpoint),
			"unless this is a rehearsal, stop the old cluster, and run `pier storage bucket resume"+resumeArgs(target)+"`")
	}

	paused, err := repair.PausedWebhooks(o.DataDir)
	if err != nil {
		o.Warn("all webhooks are paused, but their names can't be read; see `pier webhook ls`: " + err.Error())
	}
	for _, name := range paused {
		steps = append(steps, "unless this is a rehearsal, resume the paused webhook with `pier webhook resume "+name+"`")
	}

	return steps
}

// resumeArgs returns the arguments with which `pier storage bucket resume` takes over the prefix that holds the
// snapshots.
func resumeArgs(target string) string {
	folder, err := s3.Open(target, s3.Options{})
	if err != nil {
		return "" // The snapshots were copied to a directory.
	}
	return " " + shell.Join(folder.Sub("..").String(), "--endpoint", folder.EndpointURL().String())
}

// serveFlags returns the flags with which the user must start the restored node.
func (o *restoreOptions) serveFlags(target string) string {
	flags := "--data-dir " + shell.Quote(o.DataDir)
	if o.blobDir != "" {
		flags += " --blob-dir " + shell.Quote(o.blobDir)
	}

	if o.withoutLayers {
		flags += " --blob-source " + shell.Quote(target)
		if o.keys.Identity != "" {
			flags += " --blob-source-identity " + shell.Quote(o.keys.Identity)
		}
	}

	return flags
}

// restoreRepositories copies the repositories that match a pattern from a backup into the running cluster.
func (o *restoreOptions) restoreRepositories(
	from *backup.Target, point backup.Point, pattern string,
) error {
	bar := cli.NewProgress(o.Cmd)
	from.OnStep = bar.Update
	from.Approve = func(repos []string) error {
		bar.Clear()
		return o.approve(repos)
	}

	result, err := from.RestoreRepositories(o.Context(), point, pattern, o.as, o.Client(), bar.Bytes)
	bar.Clear()
	if errors.Is(err, errDryRun) {
		return nil
	}

	for _, image := range result.Lost {
		fmt.Fprintf(o.Cmd.ErrOrStderr(), "%s is incomplete or damaged in the backup, so it was left out\n", image)
	}
	if err != nil {
		err = cli.OrInterrupted(o.Cmd, err, "run the command again to restore the rest")
		return o.EndEarly(&result, &result.Omissions, err)
	}

	fmt.Fprintln(o.Cmd.ErrOrStderr(), describeAuthentication(from, point))
	cli.PrintOmissions(o.Cmd.ErrOrStderr(), result.Omissions)
	err = o.Show(result, "restored %s as of %s; sent %s, %s",
		cli.DescribeContents(result.Repositories, result.Tags), cli.FormatTime(point.Time),
		cli.Counted(int(result.SentBlobs), "blob"), cli.FormatSize(result.SentBytes))
	return cli.ExitUnless(result.Failed == 0, cli.ExitFailure, err)
}

// errDryRun ends a restore once its effect has been shown.
var errDryRun = errors.New("this is a dry run")

// approve says who can read the restored images, and asks before they become public.
func (o *restoreOptions) approve(repos []string) error {
	planned, err := o.Arrival(repos)
	if err != nil {
		return err
	}
	planned.Summary = cli.Counted(len(repos), "repository") + " would be restored"
	planned.Changes = append(cli.Adds("repository", repos...), planned.Changes...)

	proceed, err := o.Confirm(planned)
	if err != nil {
		return err
	}
	if !proceed {
		return errDryRun
	}

	o.PrintDetails(planned)
	return nil
}
