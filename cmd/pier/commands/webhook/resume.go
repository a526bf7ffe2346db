package webhook

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newResume(s *cli.Session) *cobra.Command {
	return newAction(s, client.ResumeWebhook, "resume", "resumed", "Resume a paused webhook")
}
