package scan

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

const (
	allowlistExample       = "  pier scan allowlist add CVE-2026-1234 'payments/**' --reason 'never called' --expires 90d"
	allowlistNamespaceHelp = "namespace whose owners manage the entry (default for an owner: their own)"
)

// newAllowlist returns the `pier scan allowlist` command.
func newAllowlist() *cobra.Command {
	s := &cli.Session{}
	list := &cobra.Command{
		Use:     "ls",
		Short:   "List the entries of the allowlist",
		Example: "  pier scan allowlist ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListAllowlist, printAllowlist),
	}

	return s.Group("allowlist", "Dismiss vulnerabilities in a repository or namespace", allowlistExample,
		newAllowlistAdd(s), list, newAllowlistRemove(s))
}

func newAllowlistAdd(s *cli.Session) *cobra.Command {
	var entry client.AllowlistEntry

	cmd := &cobra.Command{
		Use:     "add ID PATTERN",
		Short:   "Dismiss a vulnerability, or renew its entry",
		Long:    "PATTERN is a repository name, PREFIX/** or **. An owner's entry doesn't open an\nadministrator's gate.",
		Example: allowlistExample,
		Args:    cobra.ExactArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			if entry.Reason == "" || entry.Expires == "" {
				return cli.UsageError("an entry needs --reason and --expires")
			}

			entry.ID, entry.Pattern = args[0], args[1]
			_, err := s.CallAndPrint(client.AddAllowlistEntry, entry, func(w io.Writer, added client.AllowlistEntry) {
				fmt.Fprintf(w, "dismissed %s in %s until %s\n", added.ID, added.Pattern, added.Expires)
			})
			return err
		},
	}
	cmd.Flags().StringVar(&entry.Reason, "reason", "", "why the vulnerability is acceptable")
	cmd.Flags().StringVar(&entry.Expires, "expires", "", "when the entry expires, such as 90d or 2027-03-01")
	cmd.Flags().StringVar(&entry.Namespace, "namespace", "", allowlistNamespaceHelp)

	return cmd
}

func newAllowlistRemove(s *cli.Session) *cobra.Command {
	var namespace string

	cmd := &cobra.Command{
		Use:     "rm ID PATTERN",
		Short:   "Remove an entry, which reopens its findings",
		Example: "  pier scan allowlist rm CVE-2026-1234 'payments/**'",
		Args:    cobra.ExactArgs(2),
		RunE: s.RunAction(client.RemoveAllowlistEntry, func(args []string) (client.AllowlistKey, string) {
			key := client.AllowlistKey{ID: args[0], Pattern: args[1], Namespace: namespace}
			return key, "removed " + key.ID + " from the allowlist of " + key.Pattern
		}),
	}
	cmd.Flags().StringVar(&namespace, "namespace", "", allowlistNamespaceHelp)

	return cmd
}

func printAllowlist(w io.Writer, entries []client.AllowlistEntry) {
	cli.Header(w, "ID\tPATTERN\tNAMESPACE\tEXPIRES\tBY\tREASON", "BY", "NAMESPACE")
	for _, e := range entries {
		if e.Expired {
			e.Expires = "expired"
		}
		cli.Row(w, e.ID, e.Pattern, cmp.Or(e.Namespace, "-"), cli.State(e.Expires), e.By, e.Reason)
	}
}
