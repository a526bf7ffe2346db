package main

import (
	"fmt"
	"os"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"pier/cmd/pier/backup"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/internal/pattern"
)

// restoreOptions are the flags of `pier restore`. With a REPOSITORY, the data directory belongs to a running node.
// Without one, it belongs to a new node.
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
		Use: "restore TARGET [REPOSITORY]", Short: "Restore a whole registry, or one repository, from a backup",
		Args: cobra.RangeArgs(1, 2),
		Long: "TARGET is the directory or the S3 URL of the backup.\n\n" +
			"Without REPOSITORY, the command restores the whole registry into an empty data directory. Start one node with\n" +
			"that directory. It forms a new cluster, which other nodes join as usual.\n\n" +
			"With REPOSITORY, which may be a pattern such as 'team/**', the command adds images to the running cluster, and\n" +
			"sends only layers that the cluster lacks. If one of the tags points at another image there, it changes nothing.",
		Example: "  pier restore /backup --data-dir /var/lib/pier\n" +
			"  pier restore /backup --data-dir /var/lib/pier --at 2026-12-18T09:30:00Z\n" +
			"  pier restore s3://bucket/pier --identity pier.key --data-dir /var/lib/pier\n" +
			"  pier restore /backup team/app --as team/app-old",
		RunE: func(cmd *cobra.Command, args []string) error {
			before, err := o.check(cmd, args)
			if err != nil {
				return err
			}
			from, err := backup.Open(args[0], o.keys)
			if err != nil {
				return err
			}
			p, err := from.Find(cmd.Context(), before)
			if err != nil {
				return err
			}
			if len(args) == 1 {
				return o.restoreAll(cmd, from, p, args[0])
			}
			return o.restoreRepositories(cmd, from, p, args[1])
		},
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
		"restore no layers; start the nodes with --blob-source TARGET, so that they fetch them")
	return cmd
}

// check refuses flags that conflict with the arguments. It returns the time of --at.
func (o *restoreOptions) check(cmd *cobra.Command, args []string) (before time.Time, err error) {
	if o.at != "" {
		if before, err = time.Parse(time.RFC3339, o.at); err != nil {
			return before, usageError("--at %s: want a time as `pier backup ls` prints it", o.at)
		}
	}
	if len(args) == 1 {
		for _, name := range []string{"as", "server"} {
			if cmd.Flag(name).Changed {
				return before, usageError("--%s needs a repository: pier restore TARGET REPOSITORY", name)
			}
		}
		return before, nil
	}
	selected, err := pattern.Parse(args[1])
	switch {
	case o.withoutLayers:
		return before, usageError("--without-layers is only for a new cluster; leave REPOSITORY out")
	case cmd.Flag("blob-dir").Changed:
		return before, usageError("--blob-dir is only for a new cluster; leave REPOSITORY out")
	case err != nil:
		return before, usageError("%v", err)
	case !selected.IsLiteral() && o.as != "":
		return before, usageError("--as needs a single repository, not the pattern %q", args[1])
	}
	return before, nil
}

func (o *restoreOptions) restoreAll(cmd *cobra.Command, from *backup.Target, p backup.Point, target string) error {
	var lost []digest.Digest
	err := repair.Restore(o.dataDir, o.blobDir, func(state string, blob backup.Paths) (err error) {
		if o.withoutLayers {
			blob = nil
		}
		bar := newProgress(cmd)
		defer bar.clear()
		lost, err = from.Restore(cmd.Context(), p, state, blob, bar.bytes)
		return err
	})
	if err != nil {
		return err
	}
	for _, layer := range lost {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s is missing or damaged in the backup; push its images again\n", layer)
	}
	start := "--data-dir " + o.dataDir
	if o.blobDir != "" {
		start += " --blob-dir " + o.blobDir
	}
	if o.withoutLayers {
		start += " --blob-source " + target
		if o.keys.Identity != "" {
			start += " --blob-source-identity " + o.keys.Identity
		}
	}
	what := describeContents(p.Repositories, p.Tags)
	if p.Damaged {
		what = "a backup with a damaged summary"
	}
	err = o.show(cmd, p, "restored %s as of %s; start a node with %s", what, localTime(p.Time), start)
	return exitUnless(len(lost) == 0, 1, err)
}

func (o *restoreOptions) restoreRepositories(
	cmd *cobra.Command, from *backup.Target, p backup.Point, pattern string,
) error {
	bar := newProgress(cmd)
	r, err := from.RestoreRepositories(cmd.Context(), p, pattern, o.as, o.client(), bar.bytes)
	bar.clear()
	if err != nil {
		return err
	}
	for _, image := range r.Lost {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s is incomplete or damaged in the backup, so it was left out\n", image)
	}
	err = o.show(cmd, r, "restored %s as of %s; sent %s, %s", describeContents(r.Repositories, r.Tags), localTime(p.Time),
		english.Plural(int(r.SentBlobs), "blob", ""), size(r.SentBytes))
	return exitUnless(len(r.Lost) == 0, 1, err)
}
