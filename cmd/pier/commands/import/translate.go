package importcmd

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
	"pier/internal/shell"
)

// translate runs `pier import --translate`.
func (o *importOptions) translate(source string) error {
	copyFlags := []string{
		"as", "full-names", "dry-run", "skip-untagged", "replace", "by-creation", "any-order", "share-layers", "digests",
	}
	isMisused := len(o.copy.Patterns) > 0 || slices.ContainsFunc(copyFlags, o.Cmd.Flags().Changed)
	if isMisused || !transfer.IsRegistry(source) {
		return cli.UsageError("--translate reads all projects and copies no images; give only Harbor's URL and credentials")
	}

	c, err := transfer.Connect(o.Context(), source, o.open)
	if err != nil {
		return err
	}
	defer c.CloseIdleConnections()

	summary, err := harbor.Translate(o.Context(), c, o.Client(), o.translateTo)
	if err != nil {
		return err
	}

	for _, collision := range summary.Collisions {
		o.Warn(collision)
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
	if len(s.Collisions) > 0 {
		fmt.Fprintf(w, "  - resolve %s with Pier before you import or apply\n", cli.Counted(len(s.Collisions), "collision"))
	}
	for _, name := range s.Held {
		fmt.Fprintf(w, "  - review %s, which is held back because of a collision\n", filepath.Join(dir, name))
	}
	for _, name := range slices.Sorted(maps.Keys(s.LoginSettings)) {
		fmt.Fprintf(w, "  - check Pier's logins against Harbor's setting %q: %q\n", name, s.LoginSettings[name])
	}
	if len(s.Users) > 0 {
		fmt.Fprintf(w, "  - add %s in %s: %s\n", users, filepath.Join(dir, "users.txt"), strings.Join(s.Users, ", "))
	}
	for _, g := range s.ManualGrants {
		fmt.Fprintf(w, "  - find out who Harbor's %q is in Pier, and grant %s on %s\n", g.Subject, g.Right, g.Pattern)
	}
	for _, group := range slices.Sorted(maps.Keys(s.Groups)) {
		fmt.Fprintf(w, "  - map the provider's group %q to %s\n", group, s.Groups[group])
	}
	for _, path := range slices.Sorted(maps.Keys(s.Secrets)) {
		fmt.Fprintf(w, "  - put the secret of %q into %s\n", s.Secrets[path], filepath.Join(dir, path))
	}
	for _, name := range slices.Sorted(maps.Keys(s.WebhookHosts)) {
		fmt.Fprintf(w, "  - allow the host %s for teams, or delete the webhook %s\n", s.WebhookHosts[name], name)
	}
	fmt.Fprintf(w, "  - run `pier apply -f %s` if the final import is done; otherwise, translate again after it\n",
		shell.Quote(dir))
	for _, export := range s.Exports {
		fmt.Fprintf(w, "  - replace the replication rule %q; in %s, run `%s`\n", export.Rule, dir, export.Command)
	}
}
