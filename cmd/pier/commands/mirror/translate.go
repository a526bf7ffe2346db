package mirror

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/harbor"
	"pier/images/transfer"
)

// translate runs `pier import --translate`.
func (o *importOptions) translate(source string) error {
	copyFlags := []string{"as", "full-names", "dry-run", "skip-untagged", "replace", "by-creation", "any-order", "digests"}
	isMisused := len(o.copy.Patterns) > 0 || slices.ContainsFunc(copyFlags, o.Cmd.Flags().Changed)
	if isMisused || !transfer.IsRegistry(source) {
		return cli.UsageError("--translate reads all projects and copies no images; give only Harbor's URL and credentials")
	}

	c, err := transfer.Connect(o.Context(), source, o.open)
	if err != nil {
		return err
	}
	defer c.CloseIdleConnections()

	summary, err := harbor.Translate(o.Context(), c, o.translateTo)
	if err != nil {
		return err
	}
	return o.Print(summary, func(w io.Writer) { printTranslation(w, summary, o.translateTo) })
}

func printTranslation(w io.Writer, s harbor.Summary, dir string) {
	fmt.Fprintf(w, "translated %s into %s, except for %s; the files' comments say why\n",
		cli.Counted(s.Projects, "project"), dir, cli.Counted(s.Omitted, "setting"))

	users := "the identity provider's users"
	if s.UsersAreLocal {
		users = "the local users"
	}

	fmt.Fprintln(w, "What is left to do:")
	if len(s.Users) > 0 {
		fmt.Fprintf(w, "  - add %s in %s: %s\n", users, filepath.Join(dir, "users.txt"), strings.Join(s.Users, ", "))
	}
	if len(s.Users) > 0 && s.NameClaim != "" {
		fmt.Fprintf(w, "  - give the provider --name-claim %q, so that these names mean the same people\n", s.NameClaim)
	}
	for _, group := range slices.Sorted(maps.Keys(s.Groups)) {
		fmt.Fprintf(w, "  - map the provider's group %q to %s\n", group, s.Groups[group])
	}
	for _, path := range slices.Sorted(maps.Keys(s.Secrets)) {
		fmt.Fprintf(w, "  - put the secret of %q into %s\n", s.Secrets[path], filepath.Join(dir, path))
	}
	fmt.Fprintf(w, "  - after the final import, run `pier apply -f %s`\n", dir)
}
