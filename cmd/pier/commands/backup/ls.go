package backup

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"pier/api/backup"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls TARGET",
		Short:   "List the backups in a directory or an S3 bucket",
		Example: "  pier backup ls /backup",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(listBackups),
	}
}

func listBackups(s *cli.Session, args []string) error {
	target, err := openBackups(args[0], backup.Options{})
	if err != nil {
		return err
	}

	points, err := target.Points(s.Context())
	if err != nil {
		return err
	}

	return s.Print(points, func(w io.Writer) { printBackups(w, points) })
}

func printBackups(w io.Writer, points []backup.Point) {
	cli.Header(w, "TIME\tREPOSITORIES\tTAGS\tNEW")

	for _, point := range points {
		newest := points[len(points)-1]

		remark := ""
		switch {
		case point.Damaged:
			remark = "damaged summary"
		case len(point.Missing) > 0:
			remark = "lacks " + cli.Counted(len(point.Missing), "blob")
		case point.Cluster != "" && point.Cluster != newest.Cluster:
			remark = "of the cluster " + point.Cluster
		}

		taken := point.Time.Format(time.RFC3339)
		if point.Damaged {
			cli.Row(w, taken, "-", "-", "-", cli.State(remark))
		} else {
			cli.Row(w, taken, point.Repositories, point.Tags, cli.FormatSize(point.NewBytes), cli.State(remark))
		}
	}
}
