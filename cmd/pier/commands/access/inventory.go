package access

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newInventory(s *cli.Session) *cobra.Command {
	return cli.MarkProvisional(&cobra.Command{
		Use:   "inventory",
		Short: "List everything that confers trust, and the secrets to renew after a break-in",
		Long: "The inventory has all accounts, tokens, grants, identity providers, trust rules, signers, policies,\n" +
			"upstreams, webhooks, invites, nodes and CAs. It shows no secrets. An entry's revision grows with each\n" +
			"change, so a comparison with an earlier inventory also reveals a replaced password.\n\n" +
			"The exit code is 1 if the inventory is incomplete, for example because a node doesn't respond, and\n" +
			"4 if the cluster has no quorum.",
		Example: "  pier access inventory\n  pier access inventory -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			inventory, err := s.CallAndPrint(client.GetInventory, client.None{}, printInventory)
			if err == nil && s.LacksQuorum() {
				return &cli.ExitError{Code: cli.ExitNoQuorum}
			}
			return cli.ExitUnless(len(inventory.Missing) == 0, cli.ExitFailure, err)
		},
	})
}

func printInventory(w io.Writer, inventory client.Inventory) {
	cli.Header(w, "KIND\tNAME\tDETAILS")
	for _, entry := range inventory.Entries {
		var details []string
		for _, key := range slices.Sorted(maps.Keys(entry.Details)) {
			details = append(details, asOneWord(key)+"="+asOneWord(entry.Details[key]))
		}
		if entry.Revision > 0 {
			details = append(details, fmt.Sprintf("revision=%d", entry.Revision))
		}

		cli.Row(w, entry.Kind, asOneWord(entry.Name), strings.Join(details, " "))
	}

	fmt.Fprintln(w, "\nSecrets to renew if a node was stolen:")
	for _, secret := range inventory.Secrets {
		fmt.Fprintf(w, "  %s\t%s\t%s\n", secret.Kind, asOneWord(secret.Name), secret.Remedy)
	}

	fmt.Fprintln(w, "\nWhat this list can't show:")
	for _, text := range inventory.NotListed {
		fmt.Fprintln(w, "  "+text)
	}

	if len(inventory.Missing) > 0 {
		fmt.Fprintln(w, "\nThis inventory is incomplete:")
	}
	for _, text := range inventory.Missing {
		fmt.Fprintln(w, "  "+text)
	}
}

// asOneWord quotes text unless it is a plain ASCII word. An intruder may have chosen the text, and must not be able to
// forge lines or to imitate a familiar name with similar letters.
func asOneWord(text string) string {
	needsQuotes := func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }
	if strings.ContainsFunc(text, needsQuotes) {
		return strconv.QuoteToASCII(text)
	}
	return text
}
