package backup

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/cli"
)

// backupOptions holds the flags of `pier backup create`.
type backupOptions struct {
	cli.Session
	keep           string
	keys           backup.Options
	inClear        bool
	allowEphemeral bool
}

const backupHelp = "TARGET is a directory, s3://BUCKET/PATH, or - for a tar archive on standard output.\n" +
	"Write ./NAME for a directory whose name looks like a subcommand or like HOST:PATH.\n" +
	"For `pier doctor` and the alerts, only a backup on another disk than the node's data counts.\n\n" +
	"The cluster secret isn't in a backup. Save the file cluster.secret separately, so that the CA\n" +
	"and all logins survive a restore.\n\n" +
	"A backup is a snapshot of all images, users, permissions and policies, taken while the\n" +
	"cluster keeps running. Backups are incremental: only layers that aren't in the target yet are\n" +
	"copied. If a backup is interrupted, run the command again to resume it.\n\n" +
	"Schedule the command on one node. With the package, give /backup to the user pier, and run\n" +
	"`systemctl enable --now pier-backup.timer`. With the Helm chart, set backup.enabled. With\n" +
	"Docker, give a directory to the user 65532, and run this from the host's crontab:\n" +
	"  docker run --rm -v pier:/data -v /mnt/backup/pier:/backup pier backup create /backup\n\n" +
	"--keep sets a retention policy for old backups. For example, 7d,4w,12m keeps one backup a day\n" +
	"for 7 days, one a week for 4 weeks, and one a month for 12 months. The newest backup of each\n" +
	"period is kept.\n\n" +
	"For S3, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or log in with AWS's tools. For a server\n" +
	"other than Amazon's, set AWS_ENDPOINT_URL to its URL and SSL_CERT_FILE to its CA certificate.\n\n" +
	"A backup in S3 or on standard output must be encrypted, unless you add --in-clear. Create a key\n" +
	"for --encrypt-to with `age-keygen -o pier.key`, and store it outside the cluster. Only\n" +
	"`pier backup restore` and `pier backup verify` need the private key.\n\n" +
	"In an unencrypted backup directory, each repository is an OCI image layout that other tools\n" +
	"can read:\n" +
	"  oras cp --from-oci-layout /backup/images/team+app:1 registry.lan:5000/team/app:1"

func newCreate() *cobra.Command {
	o := &backupOptions{}

	cmd := &cobra.Command{
		Use:   "create TARGET",
		Short: "Back up the registry to a directory or an S3 bucket",
		Long:  backupHelp,
		Example: "  pier backup create /backup --keep 7d,4w,12m\n" +
			"  pier backup create s3://bucket/pier --encrypt-to age1… --keep 7d,4w,12m\n" +
			"  pier backup create - --encrypt-to age1… | ssh nas 'cat > pier.tar'",
		Args: cobra.ExactArgs(1),
		RunE: o.run,
	}
	o.AddFlags(cmd)

	flags := cmd.Flags()
	flags.StringVar(&o.keep, "keep", "", "daily, weekly and monthly backups to keep, such as 7d,4w,12m (default: all)")
	flags.StringArrayVar(&o.keys.EncryptTo, "encrypt-to", nil, "encrypt to an age recipient (age1…); repeatable")
	flags.BoolVar(&o.inClear, "in-clear", false, "allow an unencrypted backup in S3 or on standard output")
	flags.BoolVar(&o.allowEphemeral, "allow-ephemeral", false,
		"in Pier's container image, allow a directory that isn't on a volume")
	flags.BoolVar(&o.DryRun, "dry-run", false, "list the backups that --keep would delete, without making a backup")
	cmd.MarkFlagsMutuallyExclusive("encrypt-to", "in-clear")

	return cmd
}

func (o *backupOptions) run(cmd *cobra.Command, args []string) error {
	retention, err := backup.ParseKeep(o.keep)
	if err != nil {
		return cli.UsageError("--keep %v", err)
	}

	if args[0] == "-" && o.keep != "" {
		return cli.UsageError("--keep needs a directory or a bucket, because an archive holds only one backup")
	}

	// Only in a directory can Pier keep others from reading the backup.
	needsEncryption := !isDirectoryTarget(args[0]) && !o.inClear
	if needsEncryption && len(o.keys.EncryptTo) == 0 {
		return cli.UsageError("a backup contains password hashes and the credentials of upstreams and webhooks; " +
			"encrypt it with --encrypt-to, or add --in-clear")
	}

	// If the reader of a pipe exits, the process must live long enough to tell the cluster that it no longer has to keep
	// blobs for this backup.
	signal.Ignore(syscall.SIGPIPE)

	target, err := openTarget(cmd, args[0], o.keys)
	if err != nil {
		return err
	}

	if !o.allowEphemeral {
		if err := checkVolume(args[0]); err != nil {
			return err
		}
	}

	sharedDir := o.dataOnDiskOf(args[0])
	if sharedDir != "" {
		o.Warn(fmt.Sprintf("%s shares a file system or a directory with the node's data in %s, so Pier doesn't count "+
			"this backup; mount the backup disk, or choose another target",
			describeTarget(args[0]), cli.AbsolutePath(sharedDir)))
	}

	if o.DryRun {
		return o.previewBackup(target, args[0], retention)
	}

	bar := cli.NewProgress(cmd)
	target.OnStep = bar.Update
	target.OnWarning = o.Warn
	point, err := target.RunAndExpire(cmd.Context(), o.Client(), retention, bar.Bytes)
	bar.Clear()
	warnOfExpiry(&o.Session, target)
	if err != nil {
		return err
	}

	o.warnOfGaps(point)

	isComplete := len(point.Missing) == 0
	result := createdBackup{Point: point}
	if isComplete && sharedDir == "" {
		_, err := o.Call(client.FinishBackup, client.None{})
		if err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(),
				"warning: the backup is complete, but the cluster hasn't recorded its time: %v\n", err)
		}
		result.Recorded = err == nil
	}

	err = o.Show(result, "backed up %s; %s, %s written to %s",
		cli.DescribeContents(point.Repositories, point.Tags), cli.Counted(point.NewFiles, "new file"),
		cli.FormatSize(point.NewBytes),
		describeTarget(args[0]))
	return cli.ExitUnless(isComplete, cli.ExitFailure, err)
}

// createdBackup is the result of `pier backup create`.
type createdBackup struct {
	backup.Point
	// Recorded is true if the doctor and the metrics count the backup as a success.
	Recorded bool `json:"recorded"`
}

// warnOfGaps names what a new backup lacks.
func (o *backupOptions) warnOfGaps(point backup.Point) {
	for _, layer := range point.Missing {
		fmt.Fprintf(o.Cmd.ErrOrStderr(),
			"warning: no node has %s, so the backup lacks it; `pier storage why %s` shows its images\n",
			layer, layer)
	}

	for _, manifest := range point.DamagedInTrash {
		o.Warn(fmt.Sprintf("the deleted manifest %s is damaged, so this backup can't undo its deletion; "+
			"run `pier storage scrub --now` to repair it from another node, and back up again", manifest))
	}

	for _, image := range point.NotInLayouts {
		o.Warn("the OCI layouts lack " + image + "; this affects other tools that read the backup, but not a full restore")
	}
}

// previewBackup lists the backups that a run would delete.
func (o *backupOptions) previewBackup(target *backup.Target, name string, keep backup.Keep) error {
	status, err := o.Call(client.GetStatus, client.None{})
	if err != nil {
		return err
	}

	expired, err := target.WouldExpire(o.Context(), keep, status.ClusterID)
	if err != nil {
		return err
	}

	changes := cli.Adds("backup", describeTarget(name))
	var details []string
	for _, point := range expired {
		taken := point.Time.Format(time.RFC3339)
		details = append(details, "delete the backup of "+taken)
		changes = append(changes, cli.Removes("backup", taken)...)
	}

	summary := fmt.Sprintf("a backup would be written to %s, and %s would be deleted",
		describeTarget(name), cli.Counted(len(expired), "old backup"))

	return o.ShowEffect(cli.Effect{Details: details, Summary: summary, Changes: changes})
}

func describeTarget(name string) string {
	switch {
	case name == "-":
		return "standard output"
	case isDirectoryTarget(name):
		return cli.AbsolutePath(name)
	default:
		return name
	}
}

// openTarget opens the destination of a backup. The name - selects a tar archive on standard output, in which case the
// command's own output is redirected to standard error.
func openTarget(cmd *cobra.Command, name string, keys backup.Options) (*backup.Target, error) {
	if isDirectoryTarget(name) {
		if err := cli.CheckDestination(name); err != nil {
			return nil, err
		}
	}

	if name != "-" {
		return backup.Open(name, keys)
	}

	if term.IsTerminal(int(os.Stdout.Fd())) {
		return nil, cli.UsageError("can't write a tar archive to a terminal; redirect standard output to a file or a pipe")
	}

	cmd.SetOut(cmd.ErrOrStderr())
	return backup.Archive(os.Stdout, keys)
}
