package repo

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/textfile"
)

// maxReadmeFile limits how much of a file is read. The node checks the size again.
const maxReadmeFile = 64 << 10

func newSet(s *cli.Session) *cobra.Command {
	var description, readmeFile string

	cmd := &cobra.Command{
		Use:   "set REPOSITORY",
		Short: "Set the description or the README of a repository",
		Long: "The web UI shows both texts to everyone who may pull from the repository. Changing them needs the\n" +
			"push permission. An empty value removes a text.",
		Example: "  pier repo set team/app --description 'The API of the shop' --readme-file README.md\n" +
			"  pier repo set team/app --readme-file ''",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := client.RepositoryChange{Repository: args[0]}
			request.Description = cli.IfChanged(cmd, "description", description)

			if cmd.Flags().Changed("readme-file") {
				readme, err := readReadme(cmd, readmeFile)
				if err != nil {
					return err
				}
				request.Readme = &readme
			}

			_, err := s.CallAndPrint(client.SetRepository, request, cli.PrintLine("updated "+request.Repository))
			return err
		},
	}
	cmd.Flags().StringVar(&description, "description", "", "one line of at most 200 characters")
	cmd.Flags().StringVar(&readmeFile, "readme-file", "", "Markdown file of at most 64 KiB; - for standard input")
	cli.AllowEmpty(cmd.Flags(), "description", "readme-file")
	cmd.MarkFlagsOneRequired("description", "readme-file")

	return cmd
}

// readReadme returns the content of a file, or of standard input if path is "-". It returns "" if path is empty.
func readReadme(cmd *cobra.Command, path string) (string, error) {
	if path == "" {
		return "", nil
	}

	file, err := textfile.ReadArgument(path, cmd.InOrStdin(), maxReadmeFile)
	if err != nil {
		return "", err
	}

	// The node can't detect invalid UTF-8, because encoding the request would replace it.
	return file.Text, file.Check()
}
