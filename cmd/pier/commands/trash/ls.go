package trash

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	var limit cli.LimitFlag

	cmd := &cobra.Command{
		Use:     "ls [PATTERN]",
		Short:   "List what was deleted and can be restored",
		Example: "  pier trash ls\n  pier trash ls 'team/**' --limit 1000",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return listTrash(s, cli.OptionalArg(args), s.Limit(limit))
		},
	}
	limit.Add(cmd, 100, "entries")

	return cmd
}

func listTrash(s *cli.Session, repos string, limit int) error {
	list := func(text string) ([]client.Deleted, error) { return Fetch(s, cli.Image{Repo: text}, limit) }

	trash, err := cli.Browse(repos, list, cli.HasNoEntries)
	if err != nil {
		return err
	}

	if len(trash) > limit {
		defer s.WarnOfLimit(fmt.Sprintf("the entries from %s on", deletedImage(trash[limit])), limit)
		trash = trash[:limit]
	}

	return s.Print(trash, func(w io.Writer) {
		cli.Header(w, "IMAGE\tDELETED\tBY\tSIZE\tUNTIL", "DELETED", "BY", "SIZE")
		for _, entry := range trash {
			when, by := describeDeletion(entry)
			cli.Row(w, deletedImage(entry), when, by, cli.FormatSize(entry.Bytes), cli.FormatDay(entry.Until))
		}
	})
}

// describeDeletion says when and by whom an entry was deleted. The state records neither for an untagged image.
func describeDeletion(entry client.Deleted) (when, by string) {
	if entry.Time.IsZero() {
		return "-", "-"
	}
	return cli.Ago(entry.Time), cli.UserName(entry.By)
}
