package backup

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/backup"
	"pier/cmd/pier/cli"
)

func newVerify(s *cli.Session) *cobra.Command {
	var keys backup.Options

	cmd := &cobra.Command{
		Use:   "verify TARGET",
		Short: "Check that each backup can be restored, and report what would be lost",
		Long: "The check needs temporary disk space for the metadata of one backup, but not for layers. Set TMPDIR\n" +
			"to choose the directory.\n\n" +
			"If layers are damaged or missing, the next `pier backup create` copies them again, provided that the\n" +
			"cluster still has them.\n\n" +
			"The exit code is 0 if all backups can be restored, 3 if the check finds a fault, and 1 if it fails.",
		Example: "  pier backup verify /backup",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return verifyBackups(s, args[0], keys)
		},
	}
	addIdentity(cmd, &keys)

	return cmd
}

func verifyBackups(s *cli.Session, name string, keys backup.Options) error {
	keys.SnapshotKeys, keys.OldSnapshotKeys = snapshotKeys(s.DataDir)
	target, err := openBackups(name, keys)
	if err != nil {
		return err
	}

	bar := cli.NewProgress(s.Cmd)
	target.OnStep = bar.Update
	result, err := target.Verify(s.Context())
	bar.Clear()
	warnOfExpiry(s, target)
	if err != nil {
		return err
	}

	err = s.Print(result, func(w io.Writer) {
		for _, fault := range result.Faults {
			fmt.Fprintln(w, fault)
		}
		for _, note := range result.Unchecked {
			fmt.Fprintln(w, "note:", note)
		}
		for _, image := range result.Incomplete {
			fmt.Fprintf(w, "note: %s was only partly stored in the registry, so the backup alone can't restore it\n", image)
		}
		fmt.Fprintf(w, "read %s, %s: %s\n",
			cli.Counted(result.Files, "file"), cli.FormatSize(result.Bytes), cli.Counted(len(result.Faults), "fault"))
	})
	return cli.ExitUnless(len(result.Faults) == 0, cli.ExitNo, err)
}
