// Package repo implements `pier repo`, which lists, describes, renames and deletes repositories.
package repo

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier repo` command.
func New() *cobra.Command {
	s := &cli.Session{}

	return s.Group("repo", "List, describe, rename and delete repositories",
		"  pier repo ls 'team/**'\n  pier repo rm team/old",
		newList(s), newRemove(s), newRename(s), newSet(s), newReadme(s))
}

// findRepository returns the repository with the given name, which must not be a pattern.
func findRepository(s *cli.Session, name string) (client.Repository, error) {
	repos, err := s.Repositories(name, showsReclaimable(s))
	if err != nil {
		return client.Repository{}, err
	}
	if len(repos) != 1 {
		return client.Repository{}, cli.NoSuchName("there is no repository %s; `pier repo ls` lists the repositories", name)
	}

	return repos[0], nil
}

// showsReclaimable reports whether the output has a repository's reclaimable size, which takes longer to compute.
func showsReclaimable(s *cli.Session) bool { return s.Format == "json" }
