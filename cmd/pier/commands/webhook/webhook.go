// Package webhook implements `pier webhook`, which manages webhooks and their deliveries.
package webhook

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier webhook` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": webhookNames}}

	return s.Group("webhook", "Manage webhooks, which send pushes and other events to URLs",
		"  pier webhook add argo https://argocd.lan/api/webhook --format harbor\n  pier webhook ls",
		newAdd(s), newList(s), newTest(s), newSet(s), newReplay(s), newDeliveries(s), newPause(s), newResume(s),
		newRemove(s))
}

// newAction returns a subcommand that takes only a webhook's name. outcome is the word to print on success, such
// as "paused".
func newAction(
	s *cli.Session, call client.Call[client.WebhookName, client.None], verb, outcome, short string,
) *cobra.Command {
	return &cobra.Command{
		Use:     verb + " NAME",
		Short:   short,
		Example: "  pier webhook " + verb + " argo",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(call, func(args []string) (client.WebhookName, string) {
			return client.WebhookName{Name: args[0]}, outcome + " " + args[0]
		}),
	}
}

// webhookNames returns the names of the existing webhooks as shell completions, except for `pier webhook add`.
func webhookNames(s *cli.Session, _ string) (names []string) {
	if s.Cmd.Name() == "add" {
		return nil
	}

	all, _ := s.Call(client.ListWebhooks, client.None{})
	for _, w := range all {
		names = append(names, w.Name)
	}

	return names
}
