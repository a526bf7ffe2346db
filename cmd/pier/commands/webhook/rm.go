package webhook

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
	return s.AsksAbout(webhookRemoval, newAction(s, client.RemoveWebhook, "rm", "removed", "Remove a webhook"))
}

func webhookRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	hook, err := s.FindListed(client.ListWebhooks, "webhook", args[0],
		func(w client.Webhook) string { return w.Name })
	if err != nil {
		return cli.Effect{}, err
	}

	return cli.Effect{
		Summary: fmt.Sprintf("the webhook %s to %s would be removed with its secret and %s",
			hook.Name, hook.Host, cli.Counted(hook.Waiting, "undelivered event")),
		Question: cli.AskToRemove,
		Changes:  cli.Removes("webhook", hook.Name),
	}, nil
}
