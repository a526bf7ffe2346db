package webhook

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newTest(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "test NAME [REPOSITORY:TAG]",
		Short: "Send a test event, and show the receiver's response",
		Long: "The event reports a push of the given image, or of pier/test:test by default. The receiver may act\n" +
			"on it as on a real push.\n\n" +
			"The exit code is 0 if the receiver accepts the event, and 3 if not.",
		Example: "  pier webhook test argo team/app:1.2",
		Args:    cobra.RangeArgs(1, 2),
		RunE:    s.Bind(testWebhook),
	}
}

func testWebhook(s *cli.Session, args []string) error {
	request := client.WebhookTestRequest{Name: args[0]}
	if len(args) > 1 {
		img, err := cli.ParseTag(args[1])
		if err != nil {
			return err
		}

		request.Repository = img.Repo
		request.Tag = img.Tag
	}

	result, err := s.CallAndPrint(client.TestWebhook, request, func(w io.Writer, t client.WebhookTest) {
		if t.Failure != "" {
			fmt.Fprintf(w, "%s fails: %s\n", t.Host, t.Failure)
		} else {
			fmt.Fprintf(w, "%s answered %d in %d ms\n", t.Host, t.Status, t.Milliseconds)
		}
	})
	return cli.ExitUnless(result.Failure == "", cli.ExitNo, err)
}
