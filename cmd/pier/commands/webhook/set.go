package webhook

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newSet(s *cli.Session) *cobra.Command {
	var request client.WebhookRequest

	cmd := &cobra.Command{
		Use:   "set NAME [URL]",
		Short: "Change the settings of a webhook",
		Long: "Settings that you leave out keep their values. An empty value, as in --tag '', restores the default,\n" +
			"except for the URL and the secret. The change loses no events, and a failing webhook is retried\n" +
			"immediately.",
		Example: "  pier webhook set argo --repository 'team/**,shop/**'",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			return setWebhook(s, args, request)
		},
	}
	addWebhookFlags(cmd, &request)
	cli.AllowEmpty(cmd.Flags(), "format", "repository", "tag", "type", "registry", "header-file", "ca")

	return cmd
}

func setWebhook(s *cli.Session, args []string, request client.WebhookRequest) error {
	if err := readWebhookArgs(args, &request); err != nil {
		return err
	}

	noChange := client.WebhookRequest{Name: request.Name}
	if request == noChange {
		return cli.UsageError("name a setting to change%s", cli.SeeHelp)
	}

	_, err := s.CallAndPrint(client.SetWebhook, request, cli.PrintLine("changed "+request.Name))
	return err
}
