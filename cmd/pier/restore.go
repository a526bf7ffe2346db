package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"pier/cmd/pier/backup"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/repair"
	"pier/internal/pattern"
)

// restoreOptions holds the flags of `pier restore`. With a REPOSITORY argument, --data-dir selects a running node to
// talk to. Without that argument, --data-dir is the directory into which a new node is restored.
type restoreOptions struct {
	controlOptions
	keys          backup.Options
	at            string
	as            string
	withoutLayers bool
	blobDir       string
}

func newRestoreBackup() *cobra.Command {
	o := &restoreOptions{}

	cmd := &cobra.Command{
		Use:   "restore TARGET [REPOSITORY]",
		Short: "Restore a whole registry, or one repository, from a backup",
		Long: "TARGET is the directory or the S3 URL of the backup.\n\n" +
			"Without REPOSITORY, the command restores the whole registry into an empty data directory. Start one\n" +
			"node with that directory. The node forms a new cluster, which other nodes can join as usual.\n\n" +
			"With REPOSITORY, which may be a pattern such as 'team/**', the command adds the images to the\n" +
			"running cluster, and uploads only the missing layers. If any of the tags already points at a\n" +
			"different image in the cluster, nothing is changed.",
		Example: "  pier restore /backup --data-dir /var/lib/pier\n" +
			"  pier restore /backup --data-dir /var/lib/pier --at 2026-12-18T09:30:00Z\n" +
			"  pier restore s3://bucket/pier --identity pier.key --data-dir /var/lib/pier\n" +
			"  pier restore /backup team/app --as team/app-old",
		Args: cobra.RangeArgs(1, 2),
		RunE: o.run,
	}

	o.addFlags(cmd)
	addIdentity(cmd, &o.keys)
	cmd.Flag("data-dir").Usage = "data directory of the new node; with REPOSITORY, of a running node (PIER_DATA_DIR)"

	cmd.Flags().StringVar(&o.at, "at", "",
		"restore the newest backup that was made at or before this time (default: the newest of all)")
	cmd.Flags().StringVar(&o.blobDir, "blob-dir", config.FromEnvironment(os.Environ()).BlobDir,
		"directory for the new node's blobs on another disk (PIER_BLOB_DIR)")
	cmd.Flags().StringVar(&o.as, "as", "", "restore the repository under another name")
	cmd.Flags().BoolVar(&o.withoutLayers, "without-layers", false,
		"restore only metadata; start the nodes with --blob-source TARGET to fetch the layers")

	return cmd
}

func (o *restoreOptions) run(cmd *cobra.Command, args []string) error {
	before, err := o.parseAt()
	if err != nil {
		return err
	}
	if err := o.check(args); err != nil {
		return err
	}

	from, err := openBackups(args[0], o.keys)
	if err != nil {
		return withTrashHint(err, args[0])
	}

	point, err := from.Find(cmd.Context(), before)
	if err != nil {
		return withTrashHint(err, args[0])
	}

	if len(args) == 1 {
		return o.restoreAll(from, point, args[0])
	}

	return o.restoreRepositories(from, point, args[1])
}

// withTrashHint adds a hint to the error about a missing backup, if the target looks like the name of an image.
func withTrashHint(err error, target string) error {
	img := parseImage(target)
	namesImage := img.tag != "" || (img.digest != "" && !strings.Contains(img.digest, "/"))
	isExplicitPath := filepath.IsAbs(target) || strings.HasPrefix(target, ".")
	if !namesImage || isExplicitPath || !isDirectoryTarget(target) || !isMissing(target) {
		return err
	}

	return usageError("%w; to restore a deleted image instead of a backup, run `pier trash restore %s`", err, target)
}

// parseAt returns the time in the --at flag, or the zero time if the flag is missing.
func (o *restoreOptions) parseAt() (time.Time, error) {
	if o.at == "" {
		return time.Time{}, nil
	}

	at, err := time.Parse(time.RFC3339, o.at)
	if err != nil {
		return time.Time{}, usageError("--at %s: want a time as `pier backup ls` prints it", o.at)
	}

	return at, nil
}

// check returns a usage error if the repository pattern is invalid, or if a flag doesn't apply to this kind of restore.
func (o *restoreOptions) check(args []string) error {
	if len(args) == 1 {
		for _, name := range []string{"as", "server"} {
			if o.cmd.Flag(name).Changed {
				return usageError("--%s needs a repository: pier restore TARGET REPOSITORY", name)
			}
		}
		return nil
	}

	if o.withoutLayers {
		return usageError("--without-layers is only for a new cluster; leave REPOSITORY out")
	}
	if o.cmd.Flag("blob-dir").Changed {
		return usageError("--blob-dir is only for a new cluster; leave REPOSITORY out")
	}

	selected, err := pattern.Parse(args[1])
	if err != nil {
		return usageError("%v", err)
	}
	if !selected.IsLiteral() && o.as != "" {
		return usageError("--as needs a single repository, not the pattern %q", args[1])
	}

	return nil
}

// restoreAll restores a whole backup into the data directory of a new node. target is the backup's location as the user
// has typed it.
func (o *restoreOptions) restoreAll(from *backup.Target, point backup.Point, target string) error {
	var lost []digest.Digest
	err := repair.Restore(o.dataDir, o.blobDir, func(state string, blob backup.Paths) (err error) {
		if o.withoutLayers {
			blob = nil
		}

		bar := newProgress(o.cmd)
		defer bar.clear()
		from.OnStep = bar.update

		lost, err = from.Restore(o.Context(), point, state, blob, bar.bytes)
		return err
	})
	if err != nil {
		return err
	}

	for _, layer := range lost {
		fmt.Fprintf(o.cmd.ErrOrStderr(), "%s is missing or damaged in the backup; push its images again\n", layer)
	}

	contents := describeContents(point.Repositories, point.Tags)
	if point.Damaged {
		contents = "a backup with a damaged summary"
	}

	result := restoredCluster{Point: point, NextSteps: o.nextSteps(target)}
	err = o.print(result, func(w io.Writer) {
		fmt.Fprintf(w, "restored %s as of %s into %s\n", contents, localTime(point.Time), absolutePath(o.dataDir))
		fmt.Fprintln(w, "What is left to do:")
		for _, step := range result.NextSteps {
			fmt.Fprintln(w, "  -", step)
		}
	})
	return exitUnless(len(lost) == 0, exitFailure, err)
}

// restoredCluster is the result of restoring a whole registry.
type restoredCluster struct {
	backup.Point
	NextSteps []string `json:"next_steps"`
}

// nextSteps lists what the user has to do before the restored cluster can replace the old one.
func (o *restoreOptions) nextSteps(target string) []string {
	var steps []string

	secretFile := config.FromEnvironment(os.Environ()).ClusterSecretFile
	if secretFile == "" {
		secretFile = filepath.Join(o.dataDir, datadir.SecretFile)
	}
	if isMissing(secretFile) {
		steps = append(steps, "copy the old cluster secret to "+secretFile+"; without it, everyone must log in again, "+
			"and with --tls auto, each client must run `pier ca install` again")
	}

	steps = append(steps,
		"start a node with "+o.serveFlags(target),
		"add the other nodes with empty data directories, and run `pier doctor`")

	paused, err := repair.PausedWebhooks(o.dataDir)
	if err != nil {
		o.warn("all webhooks are paused, but their names can't be read; see `pier webhook ls`: " + err.Error())
	}
	for _, name := range paused {
		steps = append(steps, "unless this is a rehearsal, resume the paused webhook with `pier webhook resume "+name+"`")
	}

	return steps
}

// serveFlags returns the flags with which the user must start the restored node.
func (o *restoreOptions) serveFlags(target string) string {
	flags := "--data-dir " + o.dataDir
	if o.blobDir != "" {
		flags += " --blob-dir " + o.blobDir
	}

	if o.withoutLayers {
		flags += " --blob-source " + target
		if o.keys.Identity != "" {
			flags += " --blob-source-identity " + o.keys.Identity
		}
	}

	return flags
}

// restoreRepositories copies the repositories that match a pattern from a backup into the running cluster.
func (o *restoreOptions) restoreRepositories(
	from *backup.Target, point backup.Point, pattern string,
) error {
	bar := newProgress(o.cmd)
	from.OnStep = bar.update
	result, err := from.RestoreRepositories(o.Context(), point, pattern, o.as, o.client(), bar.bytes)
	bar.clear()

	for _, image := range result.Lost {
		fmt.Fprintf(o.cmd.ErrOrStderr(), "%s is incomplete or damaged in the backup, so it was left out\n", image)
	}
	if err != nil {
		err = orInterrupted(o.cmd, err, "run the command again to restore the rest")
		return o.endEarly(&result, &result.Omissions, err)
	}

	printOmissions(o.cmd.ErrOrStderr(), result.Omissions)
	err = o.show(result, "restored %s as of %s; sent %s, %s",
		describeContents(result.Repositories, result.Tags), localTime(point.Time),
		counted(int(result.SentBlobs), "blob"), size(result.SentBytes))
	return exitUnless(result.Failed == 0, exitFailure, err)
}
