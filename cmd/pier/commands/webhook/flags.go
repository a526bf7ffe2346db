package webhook

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// addWebhookFlags defines the flags that `pier webhook add` and `pier webhook set` store in the request.
func addWebhookFlags(cmd *cobra.Command, request *client.WebhookRequest) {
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd, request.Settings())
	cli.CompleteFlag(cmd, "format", "cloudevents", "harbor", "slack")
	cli.CompleteFlag(cmd, "severity", "critical", "high", "medium", "low", "unknown")
	cli.CompleteEventTypes(cmd)
}

// readWebhookArgs stores the NAME and URL arguments in a request.
func readWebhookArgs(args []string, request *client.WebhookRequest) error {
	if strings.Contains(args[0], "/") {
		return cli.UsageError("name the webhook first, and then give its URL")
	}
	request.Name = args[0]

	if len(args) > 1 {
		if request.URL != nil {
			return cli.UsageError("use either a URL or --url-file")
		}
		request.URL = &args[1]
	}

	return nil
}
