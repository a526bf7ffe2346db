package repo

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newReadme(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "readme REPOSITORY",
		Short:   "Print the README of a repository",
		Example: "  pier repo readme team/app",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			printReadme := func(_ io.Writer, texts client.RepositoryTexts) {
				if texts.Readme == "" {
					s.Warn(args[0] + " has no README; add one with `pier repo set`")
				}
				fmt.Fprint(cli.ForDocument(cmd.OutOrStdout()), texts.Readme) // The table writer would replace tabs.
			}

			_, err := s.CallAndPrint(client.GetReadme, client.RepositoryName{Repository: args[0]}, printReadme)
			return err
		},
	}
}
