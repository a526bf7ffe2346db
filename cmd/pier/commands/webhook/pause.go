package webhook

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newPause(s *cli.Session) *cobra.Command {
	return newAction(s, client.PauseWebhook, "pause", "paused", "Pause a webhook, and hold its events until it is resumed")
}
