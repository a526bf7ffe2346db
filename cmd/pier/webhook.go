package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/apply"
)

func newWebhook() *cobra.Command {
	o := &controlOptions{}
	named := func(verb, short, done string, c client.Call[client.WebhookName, client.None]) *cobra.Command {
		return &cobra.Command{
			Use: verb + " NAME", Short: short, Args: cobra.ExactArgs(1), Example: "  pier webhook " + verb + " argo",
			RunE: runAction(o, c, func(args []string) (client.WebhookName, string) {
				return client.WebhookName{Name: args[0]}, done + " " + args[0]
			}),
		}
	}
	return o.group("webhook", "Send pushes and other events to URLs",
		"  pier webhook add argo https://argocd.lan/api/webhook --format harbor\n  pier webhook ls",
		newWebhookAdd(o), newWebhookList(o), newWebhookTest(o), newWebhookSet(o), newWebhookReplay(o),
		named("pause", "Stop the deliveries of a webhook; its events wait", "paused", client.PauseWebhook),
		named("resume", "Send the events of a paused webhook", "resumed", client.ResumeWebhook),
		named("rm", "Remove a webhook", "removed", client.RemoveWebhook))
}

// webhookFlags are the flags of add and set.
type webhookFlags struct {
	format, registry                        string
	urlFile, secretFile, headerFile, caFile string
	eventFilterFlags
}

func (w *webhookFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&w.format, "format", "", "body of the requests: cloudevents (default), harbor or slack")
	w.eventFilterFlags.add(cmd, "image.pushed")
	f.StringVar(&w.registry, "registry", "", "host of this registry in image names (default: public-url or hostnames)")
	f.StringVar(&w.urlFile, "url-file", "", "file with the URL, if that is secret; - for standard input")
	f.StringVar(&w.secretFile, "secret-file", "", "file with the secret that signs the requests (default: a random one)")
	f.StringVar(&w.headerFile, "header-file", "", "file with more headers, as lines of NAME: VALUE")
	f.StringVar(&w.caFile, "ca", "", "file with the receiver's CA certificate (PEM), in addition to the system's CAs")
	completeFlag(cmd, "format", "cloudevents", "harbor", "slack")
}

// ifChanged returns a pointer to a flag's value if the command line has the flag, and else nil.
func ifChanged[T any](cmd *cobra.Command, flag string, value T) *T {
	if cmd.Flags().Changed(flag) {
		return &value
	}
	return nil
}

// request returns the change that the flags and the arguments NAME and URL ask for.
func (w *webhookFlags) request(cmd *cobra.Command, args []string) (r client.WebhookRequest, err error) {
	if strings.Contains(args[0], "/") {
		return r, usageError("name the webhook first, and then give its URL")
	}
	url, urlErr := readSecret(cmd, w.urlFile)
	secret, secretErr := readSecret(cmd, w.secretFile)
	ca, caErr := readCA(w.caFile)
	headers, headersErr := apply.ReadHeaders(w.headerFile)
	r = client.WebhookRequest{
		Name: args[0], URL: ifChanged(cmd, "url-file", url), Secret: ifChanged(cmd, "secret-file", secret),
		Headers: ifChanged(cmd, "header-file", headers), CA: ifChanged(cmd, "ca", ca),
		Format: ifChanged(cmd, "format", w.format), Registry: ifChanged(cmd, "registry", w.registry),
		Repositories: ifChanged(cmd, "repository", w.repositories), Tags: ifChanged(cmd, "tag", w.tags),
		Types: ifChanged(cmd, "type", w.types),
	}
	if len(args) > 1 && r.URL != nil {
		return r, usageError("use either a URL or --url-file")
	} else if len(args) > 1 {
		r.URL = &args[1]
	}
	return r, cmp.Or(urlErr, secretErr, caErr, headersErr)
}

func newWebhookAdd(o *controlOptions) *cobra.Command {
	flags := webhookFlags{}
	cmd := &cobra.Command{
		Use: "add NAME [URL]", Short: "Send the events from now on to a URL", Args: cobra.RangeArgs(1, 2),
		Long: "Each event arrives at least once, and in order. Pier repeats a request until the receiver accepts it.\n" +
			"The URL's path, the secret and the headers are never shown again.",
		Example: "  pier webhook add argo https://argocd.lan/api/webhook --format harbor --repository 'team/**'\n" +
			"  pier webhook add chat --url-file slack.txt --format slack --tag 'v*'",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := flags.request(cmd, args)
			if err != nil {
				return err
			}
			if r.URL == nil {
				return usageError("add a URL, or --url-file")
			}
			_, err = callAndPrint(cmd, o, client.AddWebhook, r, func(w io.Writer, added client.WebhookAdded) {
				if added.Secret == "" || flags.format == "slack" {
					fmt.Fprintf(w, "added %s\n", r.Name)
				} else {
					fmt.Fprintf(w, "added %s; give this secret to the receiver, it isn't shown again: %s\n", r.Name, added.Secret)
				}
			})
			return err
		},
	}
	flags.add(cmd)
	return cmd
}

func newWebhookSet(o *controlOptions) *cobra.Command {
	flags := webhookFlags{}
	cmd := &cobra.Command{
		Use: "set NAME [URL]", Short: "Change the settings of a webhook", Args: cobra.RangeArgs(1, 2),
		Long: "Settings that you don't name stay. An empty value, as in --tag '', restores the default.\n" +
			"No event is lost, and a webhook that fails tries again at once.",
		Example: "  pier webhook set argo --repository 'team/**,shop/**'",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := flags.request(cmd, args)
			if err != nil {
				return err
			}
			if r == (client.WebhookRequest{Name: r.Name}) {
				return usageError("name a setting to change%s", seeHelp)
			}
			_, err = callAndPrint(cmd, o, client.SetWebhook, r, printLine("changed "+r.Name))
			return err
		},
	}
	flags.add(cmd)
	return cmd
}

func newWebhookList(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List the webhooks with their states", Args: cobra.NoArgs,
		Example: "  pier webhook ls\n  pier webhook ls -o json",
		RunE: runQuery(o, client.ListWebhooks, func(w io.Writer, all []client.Webhook) {
			fmt.Fprintln(w, "NAME\tHOST\tFORMAT\tWAITING\tSTATE")
			for _, h := range all {
				fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\n", h.Name, h.Host, h.Format, h.Waiting, webhookState(h))
			}
		}),
	}
}

func webhookState(w client.Webhook) string {
	state := "nothing sent yet"
	switch {
	case w.Paused:
		state = "paused"
	case w.Failure != "":
		state = fmt.Sprintf("failing since %s: %s; next try in %s", localTime(w.FailsSince), w.Failure,
			max(time.Until(w.NextTry), 0).Round(time.Second))
	case w.Delivered > 0:
		state = fmt.Sprintf("delivered event %d, %s", w.Delivered, ago(w.DeliveredAt))
	}
	if w.Skipped > 0 {
		state += fmt.Sprintf("; %d skipped (%s)", w.Skipped, w.Rejection)
	}
	if w.Lost > 0 {
		state += fmt.Sprintf("; %d lost", w.Lost)
	}
	return state
}

func newWebhookTest(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "test NAME [REPOSITORY:TAG]", Short: "Send one event now, and show the answer", Args: cobra.RangeArgs(1, 2),
		Long: "The event announces a push of the image, or of pier/test:test. The receiver may act on it.\n\n" +
			"Exit code: 0 the receiver accepts it, 1 it doesn't.",
		Example: "  pier webhook test argo team/app:1.2",
		RunE: func(cmd *cobra.Command, args []string) error {
			r := client.WebhookTestRequest{Name: args[0]}
			if len(args) > 1 {
				image, err := parseTag(args[1])
				if err != nil {
					return err
				}
				r.Repository, r.Tag = image.repo, image.tag
			}
			result, err := callAndPrint(cmd, o, client.TestWebhook, r, func(w io.Writer, t client.WebhookTest) {
				if t.Failure != "" {
					fmt.Fprintf(w, "%s fails: %s\n", t.Host, t.Failure)
				} else {
					fmt.Fprintf(w, "%s answered %d in %d ms\n", t.Host, t.Status, t.Milliseconds)
				}
			})
			return exitUnless(result.Failure == "", 1, err)
		},
	}
}

func newWebhookReplay(o *controlOptions) *cobra.Command {
	var r client.ReplayRequest
	cmd := &cobra.Command{
		Use: "replay NAME", Short: "Send past events again", Args: cobra.ExactArgs(1),
		Long:    "The events keep their IDs. The counts of skipped and lost events begin again.",
		Example: "  pier webhook replay chat --since 2h\n  pier webhook replay argo --after 1042",
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			_, err := callAndPrint(cmd, o, client.ReplayWebhook, r, func(w io.Writer, h client.Webhook) {
				fmt.Fprintf(w, "%s has %s to send\n", h.Name, counted(h.Waiting, "event"))
				if h.Paused {
					fmt.Fprintf(w, "it is paused; `pier webhook resume %s` sends them\n", h.Name)
				}
			})
			return err
		},
	}
	cmd.Flags().StringVar(&r.Since, "since", "", "send the events of this last time, such as 2h or 3d")
	cmd.Flags().StringVar(&r.After, "after", "", "send the events after the one with this number or ID")
	cmd.MarkFlagsOneRequired("since", "after")
	cmd.MarkFlagsMutuallyExclusive("since", "after")
	return cmd
}

// webhookNames returns the names that complete the argument of a command.
func (o *controlOptions) webhookNames(cmd *cobra.Command) (names []string) {
	if cmd.Name() == "add" {
		return nil
	}
	all, _ := callAPI(cmd, o, client.ListWebhooks, client.None{})
	for _, w := range all {
		names = append(names, w.Name)
	}
	return names
}
