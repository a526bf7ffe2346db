package repo

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

// Orders holds the comparison function for each value of `pier repo ls --sort`.
var Orders = map[string]func(a, b client.Repository) int{
	"name":   func(a, b client.Repository) int { return cmp.Compare(a.Name, b.Name) },
	"size":   func(a, b client.Repository) int { return cmp.Compare(b.Bytes, a.Bytes) },
	"tags":   func(a, b client.Repository) int { return cmp.Compare(ImageTags(b), ImageTags(a)) },
	"pushed": func(a, b client.Repository) int { return b.Pushed.Compare(a.Pushed) },
	"pulled": func(a, b client.Repository) int { return b.Pulled.Compare(a.Pulled) },
}

// TagsHelp explains why the table and the JSON of a list of repositories can have different numbers of tags.
const TagsHelp = "The TAGS column leaves out the tags of signatures and other attachments. With -o json, the\n" +
	"field tags includes them, and attachment_tags counts them."

func newList(s *cli.Session) *cobra.Command {
	var order string

	cmd := &cobra.Command{
		Use:     "ls [PATTERN]",
		Short:   "List repositories",
		Long:    TagsHelp,
		Example: "  pier repo ls --sort pushed\n  pier repo ls 'team/**' -o json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return listRepositories(s, cli.OptionalArg(args), order)
		},
	}
	cmd.Flags().StringVar(&order, "sort", "name", "sort by name, size, tags, pushed or pulled")
	cli.CompleteFlag(cmd, "sort", "name", "size", "tags", "pushed", "pulled")

	return cmd
}

func listRepositories(s *cli.Session, text, order string) error {
	compare, ok := Orders[order]
	if !ok {
		return cli.UsageError("--sort %s: want name, size, tags, pushed or pulled", order)
	}

	repos, err := selectRepositories(s, text)
	if err != nil {
		return err
	}

	slices.SortStableFunc(repos, compare)

	return s.Print(repos, func(w io.Writer) {
		cli.Header(w, "REPOSITORY\tTAGS\tSIZE\tPUSHED\tPULLED\tDESCRIPTION?", "PUSHED", "PULLED", "DESCRIPTION")
		for _, r := range repos {
			cli.Row(w, r.Name, ImageTags(r), cli.FormatSize(r.Bytes), cli.Ago(r.Pushed), cli.Ago(r.Pulled), r.Description)
		}
	})
}

// selectRepositories returns the repositories to list. For `pier repo show`, a name must exist, and is no prefix.
func selectRepositories(s *cli.Session, text string) ([]client.Repository, error) {
	isName := text != "" && pattern.Pattern(text).IsLiteral() && !strings.HasSuffix(text, "/")
	if !isName || !s.IsListCalledAsShow() {
		return s.BrowseRepositories(text, showsReclaimable(s))
	}

	repo, err := findRepository(s, text)
	return []client.Repository{repo}, err
}

// ImageTags returns the number of a repository's tags without those of attachments, as the web UI counts them.
func ImageTags(r client.Repository) uint64 { return r.Tags - r.AttachmentTags }
