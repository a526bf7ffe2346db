package webhook

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/cmd/pier/cli"
)

func newAdd(s *cli.Session) *cobra.Command {
	var request client.WebhookRequest

	cmd := &cobra.Command{
		Use:   "add NAME [URL]",
		Short: "Add a webhook that sends future events to a URL",
		Long: "Events are delivered in order, and at least once: Pier retries a request until the receiver accepts\n" +
			"it. The URL's path, the secret and the headers are never shown again.",
		Example: "  pier webhook add argo https://argocd.lan/api/webhook --format harbor --repository 'team/**'\n" +
			"  pier webhook add chat --url-file slack.txt --format slack --tag 'v*'\n" +
			"  pier webhook add security --url-file slack.txt --format slack --type image.vulnerable --severity high --in-use",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			return addWebhook(s, args, request)
		},
	}
	addWebhookFlags(cmd, &request)
	cmd.Flags().StringVar(&request.Namespace, "namespace", "",
		"namespace whose owners manage the webhook, and whose events it gets (default for an owner: their own)")

	return cmd
}

func addWebhook(s *cli.Session, args []string, request client.WebhookRequest) error {
	if err := readWebhookArgs(args, &request); err != nil {
		return err
	}
	if request.URL == nil {
		return cli.UsageError("the webhook needs a URL; give it after the name, or with --url-file")
	}

	lacksRegistry := s.Cmd.Flag("registry").Value.String() == ""
	usesServerHost := lacksRegistry && s.Server != "" && apply.LacksDefaultRegistry(s.Context(), s.Client())
	_, host, _ := strings.Cut(s.Server, "://")
	if usesServerHost {
		request.Registry = &host
	}

	// Messages about findings link to a page, which a host alone would place at https://.
	if usesServerHost && mayWantFindings(request) {
		request.Registry = &s.Server
	}

	_, err := s.CallAndPrint(client.AddWebhook, request, func(w io.Writer, added client.WebhookAdded) {
		if added.Secret == "" || s.Cmd.Flag("format").Value.String() == "slack" {
			fmt.Fprintf(w, "added %s\n", request.Name)
			return
		}

		fmt.Fprintf(s.Cmd.ErrOrStderr(), "added %s; give this secret to the receiver, it isn't shown again:\n", request.Name)
		fmt.Fprintln(w, added.Secret)
	})
	if err != nil {
		return err
	}

	if usesServerHost {
		s.Warn(fmt.Sprintf("events will name images with the host %s; if the receiver expects another host, "+
			"run `pier webhook set %s --registry HOST`", host, request.Name))
	}
	return nil
}

func mayWantFindings(request client.WebhookRequest) bool {
	namesFindings := func(name string) bool { return name == "all" || strings.HasSuffix(name, client.EventVulnerable) }
	hasType := request.Types != nil && slices.ContainsFunc(*request.Types, namesFindings)
	return hasType || request.Severity != nil || request.InUse != nil
}
