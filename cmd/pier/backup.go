package main

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"pier/api/client"
	"pier/cmd/pier/backup"
)

func newBackup() *cobra.Command {
	o, keep, keys, inClear := &controlOptions{}, "", backup.Options{}, false
	cmd := o.group("backup TARGET", "Back up the registry to a directory or an S3 bucket",
		"  pier backup /backup --keep 7d,4w,12m\n  pier backup s3://bucket/pier --encrypt-to age1… --keep 7d,4w,12m\n"+
			"  pier backup - | ssh nas 'cat > pier.tar'\n  pier backup ls /backup\n  pier backup verify /backup",
		newBackupList(o), newBackupVerify(o))
	cmd.Long = "TARGET is a directory, s3://BUCKET/PATH, or - for a tar archive on standard output.\n\n" +
		"A backup has all images, users, permissions and policies of one moment. The cluster keeps running.\n" +
		"Only layers that the target lacks are copied. After an interruption, run the command again to\n" +
		"continue.\n\n" +
		"--keep removes old backups. For example, 7d,4w,12m keeps one backup a day for 7 days, one a week for\n" +
		"4 weeks, and one a month for 12 months. It keeps the newest backup of each period.\n\n" +
		"For S3, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or log in with AWS's tools. For a server\n" +
		"other than Amazon's, set AWS_ENDPOINT_URL to its URL and SSL_CERT_FILE to its CA certificate.\n\n" +
		"A backup in S3 must be encrypted, unless you add --in-clear. Make a key for --encrypt-to with\n" +
		"`age-keygen -o pier.key`. Store it outside the cluster: only `pier restore` and `pier backup verify`\n" +
		"need it.\n\n" +
		"In a directory that isn't encrypted, each repository is an OCI image layout, which other programs\n" +
		"can read:\n" +
		"  oras cp --from-oci-layout /backup/images/team+app:1 registry.lan:5000/team/app:1"
	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rule, err := backup.ParseKeep(keep)
		if err != nil {
			return usageError("--keep %v", err)
		}
		if strings.HasPrefix(args[0], "s3://") && len(keys.EncryptTo) == 0 && !inClear {
			return usageError("a backup contains hashes of passwords; encrypt it with --encrypt-to, or add --in-clear")
		}
		signal.Ignore(syscall.SIGPIPE) // so that the backup can release its hold after the reader of a pipe exits
		target, err := openTarget(cmd, args[0], keys)
		if err != nil {
			return err
		}
		bar := newProgress(cmd)
		p, err := target.RunAndExpire(cmd.Context(), o.client(), rule, bar.bytes)
		bar.clear()
		if err != nil {
			return err
		}
		for _, layer := range p.Missing {
			fmt.Fprintf(cmd.ErrOrStderr(), "no node has %s, so the backup lacks it; `pier why %s` shows its images\n",
				layer, layer)
		}
		if len(p.Missing) == 0 {
			if err := client.FinishBackup.Run(cmd.Context(), o.client(), client.None{}); err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "the backup is complete, but the cluster hasn't recorded its time: %v\n", err)
			}
		}
		err = o.show(cmd, p, "backed up %s; %s, %s", describeContents(p.Repositories, p.Tags),
			english.Plural(p.NewFiles, "new file", ""), size(p.NewBytes))
		return exitUnless(len(p.Missing) == 0, 1, err)
	}
	cmd.Flags().StringVar(&keep, "keep", "",
		"daily, weekly and monthly backups to keep, such as 7d,4w,12m (default: all)")
	cmd.Flags().StringArrayVar(&keys.EncryptTo, "encrypt-to", nil, "encrypt to an age recipient (age1…); repeatable")
	cmd.Flags().BoolVar(&inClear, "in-clear", false, "don't encrypt a backup in S3")
	cmd.MarkFlagsMutuallyExclusive("encrypt-to", "in-clear")
	return cmd
}

// openTarget opens a target to write to. If that is the standard output, messages go to the standard error.
func openTarget(cmd *cobra.Command, name string, keys backup.Options) (*backup.Target, error) {
	if name != "-" {
		return backup.Open(name, keys)
	}
	if term.IsTerminal(int(os.Stdout.Fd())) {
		return nil, usageError("the standard output is a terminal; redirect it to a file")
	}
	cmd.SetOut(cmd.ErrOrStderr())
	return backup.Archive(os.Stdout, keys)
}

func describeContents(repositories, tags uint64) string {
	return english.Plural(int(repositories), "repository", "") + " with " + english.Plural(int(tags), "tag", "")
}

func newBackupList(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "ls TARGET", Aliases: []string{"list"}, Short: "List the backups in a directory or an S3 bucket",
		Args: cobra.ExactArgs(1), Example: "  pier backup ls /backup",
		RunE: func(cmd *cobra.Command, args []string) error {
			target, err := backup.Open(args[0], backup.Options{})
			if err != nil {
				return err
			}
			points, err := target.Points(cmd.Context())
			if err != nil {
				return err
			}
			return o.print(cmd, points, func(w io.Writer) {
				fmt.Fprintln(w, "TIME\tREPOSITORIES\tTAGS\tNEW")
				for _, p := range points {
					remark := ""
					if p.Damaged {
						remark = "\tdamaged summary"
					} else if p.Cluster != "" && p.Cluster != points[len(points)-1].Cluster {
						remark = "\tof the cluster " + p.Cluster
					}
					fmt.Fprintf(w, "%s\t%d\t%d\t%s%s\n", p.Time.Format(time.RFC3339), p.Repositories, p.Tags, size(p.NewBytes), remark)
				}
			})
		},
	}
}

func newBackupVerify(o *controlOptions) *cobra.Command {
	keys := backup.Options{}
	cmd := &cobra.Command{
		Use: "verify TARGET", Short: "Try a restore of each backup, and report what would be lost",
		Args: cobra.ExactArgs(1), Example: "  pier backup verify /backup",
		Long: "It needs temporary space for one state (TMPDIR chooses the directory), and none for layers.\n" +
			"The next `pier backup` copies damaged and missing layers again, if the cluster still has them.",
		RunE: func(cmd *cobra.Command, args []string) error {
			target, err := backup.Open(args[0], keys)
			if err != nil {
				return err
			}
			found, err := target.Verify(cmd.Context())
			if err != nil {
				return err
			}
			err = o.print(cmd, found, func(w io.Writer) {
				for _, fault := range found.Faults {
					fmt.Fprintln(w, fault)
				}
				fmt.Fprintf(w, "read %s, %s: %s\n", english.Plural(found.Files, "file", ""), size(found.Bytes),
					english.Plural(len(found.Faults), "fault", ""))
			})
			return exitUnless(len(found.Faults) == 0, 1, err)
		},
	}
	addIdentity(cmd, &keys)
	return cmd
}

func addIdentity(cmd *cobra.Command, keys *backup.Options) {
	cmd.Flags().StringVar(&keys.Identity, "identity", "",
		"the file with the age identity that can read an encrypted backup")
}
